//! The list of tables. Each entry names a file in `tables/`; `macros.rs` explains its fields.
//!
//! A restore must not take back what has happened in the world. So each table declares whether it holds intent, which
//! a restore writes again, or facts, which it leaves alone. Under `gc`, it lists its reasons to keep a record.

// All numbers are stored. So is the order of the entries, which is the order of the index records: add new entries at
// the end. Jobs are saved early, because allocations refer to their versions.
tables! {
    jobs {
        tables: [
            /// Jobs, with their summaries and scaling events.
            Jobs = 1,
        ],
        digest: [Job = 2, Row = 3],
        records: [
            Version = 2 => load_version,
            Job = 3 => load,
            Submission = 4 => load_submission,
            /// A job version that is no longer in the history, but still used by an allocation.
            RunVersion = 11 => load_run_version,
        ],
        save: 1,
        check: [check_rows, check_routes, check_declared_services],
        restore: intent,
        load: merge(jobs),
        gc: [
            Alloc: is_in_active_deployment,
            Alloc: is_attempt_of_present_batch,
            Alloc: is_last_model,
            Alloc: outlasts_sleep,
            Alloc: blocks_its_instance,
            Alloc: explains_failed_deployment since 11,
            Deployment: halts_present_version,
            Job: is_alive since 10,
            Job: waits_for_dependencies,
            Job: has_dependents,
            Job: is_wanted_again since 11,
            Job: has_tagged_version since 11,
            Job: guards_name since 11,
            Job: is_last_failed_launch since 11,
            Job: has_live_children since 11,
        ],
    }
    evals {
        tables: [Evals = 2],
        digest: [Eval = 4],
        records: [Eval = 7 => load],
        save: 4,
        restore: fact,
        load: backup,
        gc: [Eval: is_open, Job: has_open_evals],
    }
    allocs {
        tables: [Allocs = 3],
        digest: [Alloc = 5],
        records: [Alloc = 6 => load, NodeAllocsIndex = 10 => load_index],
        save: 3,
        check: [check_nodes, check_indexes],
        restore: fact,
        load: backup,
        gc: [
            Alloc: has_not_ended,
            Alloc: may_be_reclaimed since 11,
            Alloc: may_stand_in since 11,
            Alloc: has_stand_in since 11,
            Alloc: leads_to_data_under_rules_10,
            Deployment: has_live_members,
            Deployment: has_reclaimable_members since 11,
            Job: has_live_allocs,
            Node: runs_allocs,
        ],
    }
    nodes {
        tables: [Nodes = 4],
        digest: [Node = 6],
        records: [Node = 5 => load],
        save: 2,
        restore: fact,
        load: backup,
        gc: [Node: is_not_down, Node: has_unreplaced_work since 11],
    }
    meta {
        tables: [SchedulerConfig = 5],
        digest: [Entry = 1, Gone = 8],
        records: [
            Meta = 1 => load,
            TableIndex = 8 => load_table_index,
            NamespaceIndex = 9 => load_namespace_index,
            /// A received part of a backup that is being restored.
            RestorePart = 15 => load_restore_part,
        ],
        restore: intent,
        load: merge(meta),
        gc: [],
    }
    deployments {
        tables: [Deployments = 6],
        digest: [Deployment = 7],
        records: [Deployment = 12 => load],
        save: 5,
        check: [check_deployments],
        restore: fact,
        load: backup,
        gc: [Deployment: is_active, Job: is_being_deployed],
    }
    host_volumes {
        tables: [
            /// Dynamic host volumes.
            HostVolumes = 7,
            /// Claims on dynamic host volumes.
            VolumeClaims = 8,
        ],
        digest: [Volume = 9, Claim = 10],
        records: [HostVolume = 13 => load, VolumeClaim = 14 => load_claim],
        save: 6,
        check: [check_volumes],
        restore: fact,
        load: backup,
        gc: [Node: has_copy_of_volume since 10],
    }
    namespaces {
        tables: [Namespaces = 9],
        digest: [Namespace = 11],
        records: [Namespace = 16 => load],
        save: 7,
        check: [check],
        restore: intent,
        load: backup,
        gc: [],
    }
    node_pools {
        tables: [NodePools = 10],
        digest: [NodePool = 12],
        records: [NodePool = 17 => load],
        save: 8,
        check: [check],
        restore: intent,
        load: backup,
        gc: [],
    }
    quotas {
        tables: [
            /// Quotas and their usage.
            Quotas = 50,
        ],
        digest: [Quota = 50],
        records: [Quota = 50 => load],
        save: 9,
        check: [check],
        restore: intent,
        load: backup,
        gc: [],
    }
    enrolment {
        tables: [
            /// CAs, agents with certificates, and join tokens.
            Enrolment = 20,
        ],
        digest: [Enrolment = 13],
        records: [
            Authority = 20 => load_authority,
            EnrolledAgent = 21 => load_agent,
            JoinToken = 22 => load_join_token,
        ],
        save: 10,
        sealed: sealed,
        restore: fact,
        load: merge(enrolment),
        gc: [],
    }
    root_keys {
        tables: [RootKeys = 11],
        digest: [RootKey = 14],
        records: [RootKey = 18 => load],
        save: 11,
        check: [check],
        restore: intent,
        load: merge(root_keys),
        gc: [],
    }
    signing_keys {
        tables: [
            /// Keys that sign workload identities.
            SigningKeys = 40,
        ],
        digest: [SigningKey = 40],
        records: [SigningKey = 40 => load],
        save: 12,
        sealed: sealed,
        restore: fact,
        load: merge(signing_keys),
        gc: [],
    }
    acl {
        tables: [AclPolicies = 30, AclRoles = 31, AclTokens = 32],
        digest: [AclPolicy = 30, AclRole = 31, AclToken = 32],
        records: [AclPolicy = 30 => load_policy, AclRole = 31 => load_role, AclToken = 32 => load_token],
        save: 15,
        check: [check],
        sealed: sealed,
        restore: intent,
        load: merge(acl),
        gc: [],
    }
    logins {
        tables: [
            /// Ways to log in.
            AuthMethods = 33,
            BindingRules = 34,
        ],
        digest: [AuthMethod = 33, BindingRule = 34, OneTimeToken = 35],
        records: [
            AuthMethod = 33 => load_auth_method,
            BindingRule = 34 => load_binding_rule,
            OneTimeToken = 35 => load_one_time_token,
        ],
        save: 16,
        sealed: sealed,
        restore: intent,
        load: merge(logins),
        gc: [],
    }
    variables {
        tables: [Variables = 12],
        digest: [Variable = 29],
        records: [Variable = 19 => load],
        save: 13,
        sealed: sealed,
        restore: intent,
        load: backup,
        gc: [],
    }
    named_items {
        tables: [],
        digest: [NamedItems = 41],
        records: [NamedItems = 41 => load],
        save: 14,
        check: [check],
        sealed: sealed,
        restore: intent,
        load: backup,
        gc: [],
    }
    services {
        tables: [
            /// Instances of services.
            Services = 60,
        ],
        digest: [Service = 60],
        records: [ServiceIndex = 60 => load_index],
        check: [check],
        restore: fact,
        load: backup,
        gc: [],
    }
    purges {
        tables: [],
        digest: [Purge = 42],
        records: [Purge = 42 => load],
        save: 17,
        restore: fact,
        load: backup,
        gc: [],
    }
    recommendations {
        tables: [Recommendations = 43],
        digest: [Recommendation = 43],
        records: [Recommendation = 43 => load],
        save: 18,
        check: [check],
        restore: fact,
        load: backup,
        gc: [],
    }
    regions {
        tables: [
            /// Joined regions.
            Regions = 70,
            RegionRollouts = 71,
        ],
        digest: [Region = 70, RegionRollout = 71],
        records: [Region = 70 => load, RegionToken = 72 => load_token, RegionRollout = 71 => load_rollout],
        save: 19,
        restore: intent,
        load: merge(regions),
        gc: [],
    }
    csi_volumes {
        tables: [
            /// CSI volumes, with their users and attachments.
            CsiVolumes = 80,
            /// The reports of nodes about CSI plugins.
            CsiPlugins = 81,
        ],
        digest: [CsiVolume = 80],
        records: [CsiVolume = 80 => load],
        save: 20,
        check: [check],
        sealed: sealed,
        restore: intent,
        load: backup,
        gc: [],
    }
    attachments {
        tables: [],
        digest: [Attachment = 81],
        records: [Attachment = 81 => load],
        save: 21,
        check: [check],
        restore: fact,
        load: backup,
        gc: [],
    }
    proposals {
        tables: [],
        digest: [],
        records: [ProposalGenerations = 90 => load_generations, ProposalIds = 91 => load_ids],
        save: 22,
        restore: fact,
        load: present(proposals),
        gc: [],
    }
    csi_owners {
        tables: [],
        digest: [CsiOwner = 82],
        records: [CsiOwner = 82 => load],
        save: 23,
        restore: fact,
        load: merge(csi_owners),
        gc: [],
    }
    abandoned_volumes {
        tables: [],
        digest: [AbandonedVolume = 83],
        records: [AbandonedVolume = 83 => load],
        save: 24,
        restore: fact,
        load: merge(abandoned_volumes),
        gc: [],
    }
    intentions {
        tables: [Intentions = 100],
        digest: [Intention = 100],
        records: [Intention = 100 => load],
        save: 25,
        restore: intent,
        load: backup,
        gc: [],
    }
    mesh {
        tables: [
            /// The services that jobs declare in the mesh.
            MeshServices = 101,
            /// The allocations with an address in the mesh.
            MeshAllocs = 102,
        ],
        digest: [Mesh = 101],
        records: [MeshCounter = 101 => load_counter, MeshService = 102 => load_service],
        save: 26,
        check: [check],
        restore: fact,
        load: merge(mesh),
        gc: [],
    }
    apps {
        tables: [
            /// Applications, with their sources, jobs and revisions.
            Apps = 110,
        ],
        digest: [App = 110, ManagedJob = 111, Revision = 112],
        records: [
            App = 110 => load,
            ManagedJob = 111 => load_managed_job,
            StagedRendering = 112 => load_staged,
            Revision = 113 => load_revision,
        ],
        save: 27,
        check: [check],
        restore: intent,
        load: merge(apps),
        gc: [Job: has_unread_result, Job: is_managed],
    }
    notifiers {
        tables: [
            /// Notifiers with their alerts, and the faults of the leader's work.
            Notifiers = 120,
        ],
        digest: [Notifier = 120, Fault = 121],
        records: [Notifier = 120 => load, Fault = 121 => load_fault],
        save: 28,
        sealed: sealed,
        restore: intent,
        load: backup,
        gc: [],
    }
    held_hosts {
        tables: [
            /// Host names with the namespaces that hold them.
            HeldHosts = 130,
        ],
        digest: [HeldHost = 130],
        records: [HeldHost = 130 => load],
        save: 29,
        check: [check],
        restore: intent,
        load: backup,
        gc: [],
    }
    instances {
        tables: [],
        digest: [Instance = 140],
        records: [Instances = 140 => load],
        save: 30,
        check: [check],
        restore: fact,
        load: backup,
        gc: [Alloc: has_done_work, Alloc: has_wanted_data since 11, Alloc: has_quit_serving since 11],
    }
    standalone_services {
        tables: [StandaloneServices = 150],
        digest: [StandaloneService = 150],
        records: [StandaloneService = 150 => load],
        save: 0,
        check: [check],
        restore: intent,
        load: backup,
        gc: [],
    }
    left_data {
        tables: [],
        digest: [LeftData = 160],
        records: [LeftData = 160 => load],
        save: 31,
        restore: fact,
        load: backup,
        gc: [],
    }
}
