//! The diff rules for each object of a job.
//!
//! Fields have their JSON names. A field with a scalar value, or a map of strings, is displayed unless it is hidden. A
//! nested object is displayed if it is listed as a child. Running allocations take on a change unless the field is
//! `replacing`.

/// The diff rules for one type of object.
#[derive(Debug)]
pub(super) struct Shape {
    /// Fields that are not displayed. `Map[key]` hides one entry of a map.
    pub(super) hidden: &'static [&'static str],
    /// Fields whose change replaces running allocations. The shapes of children list their own.
    pub(super) replacing: &'static [&'static str],
    /// Nested objects.
    pub(super) children: &'static [Child],
}

/// A field with one or several nested objects.
#[derive(Debug)]
pub(super) struct Child {
    /// Name of the field.
    pub(super) field: &'static str,
    /// Name of the objects in the diff.
    pub(super) name: &'static str,
    pub(super) matching: Matching,
    pub(super) shape: &'static Shape,
}

/// How old and new objects of a field are paired.
#[derive(Debug, Clone, Copy)]
pub(super) enum Matching {
    /// There is at most one.
    One,
    /// There is at most one, without a schema. All its leaves are displayed, as `labels[0][tier]`.
    Free,
    /// A set of strings, displayed as one object.
    Set,
    /// By their whole content, so that an edited object is displayed as a deleted and an added one.
    Content,
    /// By the value of this field.
    Key(&'static str),
    /// By their key in the map.
    MapKey,
    /// By similarity: 1 for the same position, 2 for an equal first field, 3 for an equal second one. More than 2 is a
    /// match. A single old object always matches a single new one.
    Score(&'static [&'static str]),
    /// There is at most one. Its nested objects are displayed with the names of their fields.
    Tree,
}

const fn shape(
    hidden: &'static [&'static str],
    replacing: &'static [&'static str],
    children: &'static [Child],
) -> Shape {
    Shape { hidden, replacing, children }
}

const fn child(field: &'static str, name: &'static str, matching: Matching, shape: &'static Shape) -> Child {
    Child { field, name, matching, shape }
}

/// Displays all scalar fields and no nested objects.
pub(super) const PLAIN: Shape = shape(&[], &[], &[]);

const CONSTRAINTS: Child = child("Constraints", "Constraint", Matching::Content, &PLAIN);
const AFFINITIES: Child = child("Affinities", "Affinity", Matching::Content, &PLAIN);
const DEPENDS_ON: Child = child("DependsOn", "DependsOn", Matching::Content, &PLAIN);
const CONSUL: Child = child("Consul", "Consul", Matching::One, &PLAIN);
const NETWORKS: Child = child("Networks", "Network", Matching::Content, &NETWORK);
const SERVICES: Child = child("Services", "Service", Matching::Score(&["PortLabel", "Name"]), &SERVICE);
const ARGS: Child = child("Args", "Args", Matching::Set, &PLAIN);

pub(super) const JOB: Shape = shape(
    &[
        "ID",
        "Status",
        "StatusDescription",
        "Version",
        "Stable",
        "CreateIndex",
        "ModifyIndex",
        "JobModifyIndex",
        "SubmitTime",
        "NomadTokenID",
        "SoleWriter",
    ],
    &[],
    &[
        child("Datacenters", "Datacenters", Matching::Set, &PLAIN),
        CONSTRAINTS,
        AFFINITIES,
        DEPENDS_ON,
        child(
            "Periodic",
            "Periodic",
            Matching::One,
            &shape(&[], &[], &[child("Specs", "Specs", Matching::Set, &PLAIN)]),
        ),
        child(
            "ParameterizedJob",
            "ParameterizedJob",
            Matching::One,
            &shape(
                &[],
                &[],
                &[
                    child("MetaOptional", "MetaOptional", Matching::Set, &PLAIN),
                    child("MetaRequired", "MetaRequired", Matching::Set, &PLAIN),
                ],
            ),
        ),
        child("Queue", "Queue", Matching::One, &PLAIN),
        child(
            "Multiregion",
            "Multiregion",
            Matching::One,
            &shape(
                &[],
                &[],
                &[
                    child(
                        "Regions",
                        "Region",
                        Matching::Key("Name"),
                        &shape(&[], &[], &[child("Datacenters", "Datacenters", Matching::Set, &PLAIN)]),
                    ),
                    child("Strategy", "Strategy", Matching::One, &PLAIN),
                ],
            ),
        ),
        child("UI", "UI", Matching::One, &shape(&[], &[], &[child("Links", "Link", Matching::Content, &PLAIN)])),
    ],
);

pub(super) const GROUP: Shape = shape(
    &["Name"],
    &["Networks", "Volumes", "EphemeralDisk", "Consul"],
    &[
        CONSTRAINTS,
        AFFINITIES,
        DEPENDS_ON,
        child("RestartPolicy", "RestartPolicy", Matching::One, &RESTART),
        child("Migrate", "Migrate", Matching::One, &PLAIN),
        child("ReschedulePolicy", "ReschedulePolicy", Matching::One, &PLAIN),
        child("EphemeralDisk", "EphemeralDisk", Matching::One, &PLAIN),
        CONSUL,
        child("Update", "Update", Matching::One, &UPDATE),
        child("Disconnect", "Disconnect", Matching::One, &PLAIN),
        NETWORKS,
        child("Scaling", "Scaling", Matching::One, &SCALING),
        SERVICES,
        child(
            "Volumes",
            "Volume",
            Matching::MapKey,
            &shape(
                &[],
                &[],
                &[child(
                    "MountOptions",
                    "MountOptions",
                    Matching::One,
                    &shape(&[], &[], &[child("MountFlags", "MountFlags", Matching::Set, &PLAIN)]),
                )],
            ),
        ),
    ],
);

const RESTART: Shape = shape(&[], &["RenderTemplates"], &[]);

const UPDATE: Shape = shape(
    &["Stagger"],
    &[],
    &[child("Analysis", "Analysis", Matching::Free, &PLAIN), child("Stages", "Stages", Matching::Free, &PLAIN)],
);

const SCALING: Shape = shape(
    &["ID", "Type", "CreateIndex", "ModifyIndex", "Target[Job]", "Target[Group]", "Target[Namespace]"],
    &[],
    &[child("Policy", "Policy", Matching::Free, &PLAIN)],
);

pub(super) const TASK: Shape = shape(
    &["Name"],
    &[
        "Driver",
        "User",
        "Config",
        "Env",
        "Vault",
        "Secrets",
        "Consul",
        "Templates",
        "Artifacts",
        "VolumeMounts",
        "Identity",
        "Identities",
        "Lifecycle",
        "DispatchPayload",
        "Kind",
    ],
    &[
        CONSTRAINTS,
        AFFINITIES,
        DEPENDS_ON,
        child("Config", "Config", Matching::Free, &PLAIN),
        child("Resources", "Resources", Matching::One, &RESOURCES),
        child("LogConfig", "LogConfig", Matching::One, &shape(&[], &["Disabled"], &[])),
        child("DispatchPayload", "DispatchPayload", Matching::One, &PLAIN),
        child("Artifacts", "Artifact", Matching::Content, &PLAIN),
        SERVICES,
        child("Vault", "Vault", Matching::One, &PLAIN),
        child(
            "Secrets",
            "Secret",
            Matching::Key("Name"),
            &shape(&[], &[], &[child("Config", "Config", Matching::Free, &PLAIN)]),
        ),
        CONSUL,
        child(
            "Templates",
            "Template",
            Matching::Score(&["SourcePath", "DestPath"]),
            &shape(
                &[],
                &[],
                &[
                    child("Wait", "Template", Matching::One, &PLAIN),
                    child("ChangeScript", "ChangeScript", Matching::One, &shape(&[], &[], &[ARGS])),
                    child("VariableIndexes", "VariableIndexes", Matching::Free, &PLAIN),
                ],
            ),
        ),
        child("Identity", "Identity", Matching::One, &IDENTITY),
        child("Identities", "Identity", Matching::Key("Name"), &IDENTITY),
        child("Actions", "Action", Matching::Key("Name"), &shape(&[], &[], &[ARGS])),
        child("VolumeMounts", "VolumeMount", Matching::Content, &PLAIN),
        child("Schedule", "Schedule", Matching::Tree, &PLAIN),
        child("CSIPluginConfig", "CSIPluginConfig", Matching::One, &CSI_PLUGIN),
    ],
);

// Only the servers read `Fences`.
const CSI_PLUGIN: Shape = shape(&[], &["ID", "Type", "MountDir", "StagePublishBaseDir", "HealthTimeout"], &[]);

const IDENTITY: Shape = shape(
    &[],
    &[],
    &[child("Audience", "Audience", Matching::Set, &PLAIN), child("ExtraClaims", "ExtraClaims", Matching::Set, &PLAIN)],
);

const RESOURCES: Shape = shape(
    &[],
    &["CPU", "Cores", "MemoryMB", "MemoryMaxMB", "SecretsMB", "Networks", "Devices", "NUMA"],
    &[
        NETWORKS,
        child("Devices", "Device", Matching::Key("Name"), &shape(&[], &[], &[CONSTRAINTS, AFFINITIES])),
        child("NUMA", "NUMA", Matching::One, &shape(&[], &[], &[child("Devices", "Devices", Matching::Set, &PLAIN)])),
    ],
);

const NETWORK: Shape = shape(
    &["Device", "CIDR", "IP", "MBits"],
    &[],
    &[
        child("ReservedPorts", "Static Port", Matching::Key("Label"), &PLAIN),
        child("DynamicPorts", "Dynamic Port", Matching::Key("Label"), &shape(&["Value", "IgnoreCollision"], &[], &[])),
        child(
            "DNS",
            "DNS",
            Matching::One,
            &shape(
                &[],
                &[],
                &[
                    child("Servers", "Servers", Matching::Set, &PLAIN),
                    child("Searches", "Searches", Matching::Set, &PLAIN),
                    child("Options", "Options", Matching::Set, &PLAIN),
                ],
            ),
        ),
        child("CNI", "CNIConfig", Matching::One, &PLAIN),
    ],
);

const SERVICE: Shape = shape(
    &[],
    &["Connect"],
    &[
        child("Tags", "Tags", Matching::Set, &PLAIN),
        child("CanaryTags", "CanaryTags", Matching::Set, &PLAIN),
        child(
            "Checks",
            "Check",
            Matching::Key("Name"),
            &shape(
                &[],
                &[],
                &[
                    ARGS,
                    child("Header", "Header", Matching::Free, &PLAIN),
                    child("CheckRestart", "CheckRestart", Matching::One, &PLAIN),
                ],
            ),
        ),
        child("Connect", "ConsulConnect", Matching::Tree, &PLAIN),
        child("Identity", "Identity", Matching::One, &IDENTITY),
        child("Weights", "Weights", Matching::One, &PLAIN),
    ],
);
