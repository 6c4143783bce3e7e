//! What becomes of each kind and field. The table decides about those that the translation does not ask for, and makes the manual's page.

use std::collections::HashMap;
use std::sync::LazyLock;

use orch_import::Fate::{self, NoEffect, Refused, Translated, Warned};

/// Keys, separated by spaces; their fate; and what they become, or the reason.
///
/// A key is a kind, or a field of a kind or of a type that several kinds have. It covers the fields below it. A key that begins
/// with a dot continues the kind of the key before it.
#[rustfmt::skip]
pub(crate) const ROWS: &[(&str, Fate, &str)] = &[
    ("Deployment ReplicaSet ReplicationController StatefulSet", Translated, "A service job of the same name, with one group"),
    ("DaemonSet", Translated, "A system job"),
    ("Job CronJob", Translated, "A batch job; a periodic one. A Job runs again only if the object changes, or if it has failed and its job changes"),
    ("Pod", Translated, "A service job, or a batch job unless its `restartPolicy` is Always"),
    ("Namespace", Translated, "A namespace. `delete` leaves it, because it may have other jobs"),
    ("Metadata.name .namespace .labels .annotations .creationTimestamp Selector.matchLabels .matchExpressions", Translated, "Labels are for selectors and the downward API. Annotations count only for Helm's hooks and `resource-policy`, Ingresses and the default StorageClass"),
    ("Deployment.replicas .selector .template ReplicaSet.replicas .selector .template ReplicationController.replicas .selector .template StatefulSet.replicas .selector .template DaemonSet.selector .template", Translated, "`count`, and the group"),
    ("Deployment.strategy", Translated, "`maxUnavailable` is `max_parallel`. Where it rounds to 0, `maxSurge` canaries start first, unless a claim, a port of the node or an anti-affinity forbids two pods. `Recreate` replaces all at once"),
    ("StatefulSet.updateStrategy DaemonSet.updateStrategy", Translated, "`max_parallel`. `OnDelete` and `partition` are refused"),
    ("Deployment.minReadySeconds .progressDeadlineSeconds ReplicaSet.minReadySeconds ReplicationController.minReadySeconds StatefulSet.minReadySeconds DaemonSet.minReadySeconds", Translated, "`min_healthy_time`, `progress_deadline`"),
    ("StatefulSet.volumeClaimTemplates .persistentVolumeClaimRetentionPolicy", Translated, "A volume `CLAIM-NAME[INDEX]` for each instance, which stays until `delete -volumes`"),
    ("StatefulSet.podManagementPolicy .ordinals", Translated, "Instances start together, and count from 0"),
    ("Job.template .completions .parallelism .completionMode .backoffLimit .activeDeadlineSeconds", Translated, "`count`, all at once; `JOB_COMPLETION_INDEX`; attempts of `restart` or `reschedule`, for each instance; `max_run_duration`"),
    ("CronJob.jobTemplate .schedule .timeZone .suspend .concurrencyPolicy", Translated, "`periodic`. `Forbid` is `prohibit_overlap`, and so is `Replace`, with a warning"),
    ("Pod.containers .restartPolicy Container.name .image .workingDir .stdin .tty", Translated, "A task of the same name"),
    ("Pod.initContainers Container.restartPolicy", Translated, "`prestart` tasks, each of which waits for the one before; with Always, sidecars"),
    ("Container.command .args", Translated, "`entrypoint` and `args`, with `$(NAME)` replaced"),
    ("Container.env .envFrom", Translated, "`env`; values from Secrets come through a template. Variables such as `DB_SERVICE_HOST` are not set"),
    ("Container.imagePullPolicy Pod.imagePullSecrets", Translated, "`force_pull`, `pull_latest`; `auth`, from the first Secret that has the registry. With Never, a missing image is still pulled"),
    ("Container.ports", Translated, "Names for Services, probes and policies. A `hostPort` is a static port, for TCP and UDP"),
    ("Container.resources", Translated, "Requests are `resources`, with 1,000 MHz for a core; without them, 50 MHz and 64 MiB. Limits are `memory_hard_limit` and `cpus`. `nvidia.com/gpu` is a `device`"),
    ("Container.readinessProbe .livenessProbe .startupProbe Probe.exec .httpGet .tcpSocket .grpc .initialDelaySeconds .periodSeconds .timeoutSeconds .failureThreshold .successThreshold", Translated, "Checks. Those for liveness and startup have `check_restart`, in a service `JOB-CONTAINER-probes`. Liveness counts only after the whole time that the startup probe allows"),
    ("Container.lifecycle Pod.terminationGracePeriodSeconds .activeDeadlineSeconds", Translated, "A `preStop` that only sleeps is `shutdown_delay`, and others get a warning; `kill_signal`; `kill_timeout`; `max_run_duration`"),
    ("Container.securityContext Pod.securityContext .hostPID .hostIPC .hostUsers SecurityContext.runAsUser .runAsGroup .runAsNonRoot .fsGroup .supplementalGroups .sysctls .privileged .readOnlyRootFilesystem .allowPrivilegeEscalation .capabilities .procMount .seccompProfile .appArmorProfile", Translated, "`user`, and the [driver's options](drivers.md#docker). The node must allow privileges and further capabilities. `fsGroup` owns the files of ConfigMaps and Secrets, but not those of claims and `emptyDir`s"),
    ("Pod.hostNetwork .hostname .hostAliases .dnsPolicy", Translated, "`network`, `extra_hosts`"),
    ("Pod.serviceAccountName .serviceAccount .automountServiceAccountToken", Translated, "A warning, unless the pod mounts no token"),
    ("Pod.nodeSelector .nodeName .affinity .topologySpreadConstraints", Translated, "Constraints, affinities and spreads on `meta.KEY` of nodes; `os`, `arch` and `hostname` are attributes. Rules about other workloads' pods get a warning, or are refused if they require them"),
    ("Pod.volumes Container.volumeMounts Volume.name", Translated, "Mounts, also with `subPath`"),
    ("Volume.emptyDir .hostPath", Translated, "A directory of the allocation; a bind mount, which the node must allow"),
    ("Volume.configMap .secret .projected .downwardAPI", Translated, "Templates, mounted read-only"),
    ("Volume.persistentVolumeClaim .nfs", Translated, "The claim's volume; a [share](csi.md#nfs-and-smb)"),
    ("ConfigMap.data .binaryData Secret.data .stringData", Translated, "Copies in the jobs that use them, and for Secrets in the variable `nomad/jobs/JOB`. A change is rolled out"),
    ("PersistentVolumeClaim.accessModes .resources .storageClassName .volumeName .selector .volumeMode", Translated, "The PersistentVolume that it names or matches; else a CSI volume of its class; else a [host volume](volumes.md). Outside `default`, its name ends with `.NAMESPACE`"),
    ("PersistentVolume.hostPath .local .nodeAffinity .nfs .csi .mountOptions .volumeMode .capacity .accessModes .storageClassName .claimRef", Translated, "A registered volume, whose data `delete -volumes` leaves. A directory must exist"),
    ("StorageClass.provisioner .parameters .mountOptions .reclaimPolicy", Translated, "The CSI plugin of that name; `builtin-nfs` for `nfs.csi.k8s.io`; host volumes for provisioners of local paths"),
    ("Service.selector .ports .clusterIP .internalTrafficPolicy .publishNotReadyAddresses .sessionAffinity", Translated, "A `service` block in each group that it selects. A Service without a selector is refused"),
    ("Service.type", Translated, "NodePort and LoadBalancer open ports on the nodes that run its pods; without a `nodePort`, a free one. ExternalName is refused"),
    ("HorizontalPodAutoscaler.scaleTargetRef .minReplicas .maxReplicas .metrics .targetCPUUtilizationPercentage .behavior", Translated, "[`scaling`](autoscaling.md) by CPU and memory. Other metrics get a warning"),
    ("PodDisruptionBudget.selector .minAvailable .maxUnavailable", Translated, "`max_parallel` in `migrate`"),
    ("Ingress.rules .defaultBackend .backend .tls .ingressClassName", Translated, "Routes of the [ingress](ingress.md), whatever the class. A TLS Secret is a variable below `ingress/namespaces/NAMESPACE/kube/`"),
    ("Ingress.annotations", Translated, "Redirects to HTTPS and `backend-protocol`. Those that rewrite or restrict access are refused, and others get a warning"),
    ("HTTPRoute.parentRefs .hostnames .rules Gateway.listeners", Translated, "Routes with one Service each, and filters for headers, redirects and rewrites. A Gateway gives its certificates, and the hosts and the need for TLS to the routes of its namespace"),
    ("NetworkPolicy.podSelector .policyTypes .ingress .egress", Translated, "[Intentions](mesh.md#who-may-call-whom) for the selected jobs. Refused: limits on egress, `ipBlock`, labels of namespaces, pods of other namespaces"),

    ("Deployment.revisionHistoryLimit StatefulSet.revisionHistoryLimit DaemonSet.revisionHistoryLimit CronJob.successfulJobsHistoryLimit .failedJobsHistoryLimit Job.ttlSecondsAfterFinished", NoEffect, "Garbage collection removes old versions and ended jobs"),
    ("StatefulSet.serviceName", NoEffect, "`NAME-0.SERVICE` resolves for each Service"),
    ("Job.selector .manualSelector .podReplacementPolicy Metadata.generateName", NoEffect, "orch has no objects for pods. An object needs a `name`"),
    ("Pod.enableServiceLinks .os .setHostnameAsFQDN Container.terminationMessagePath .terminationMessagePolicy .stdinOnce .resizePolicy SecurityContext.fsGroupChangePolicy .supplementalGroupsPolicy .windowsOptions .seLinuxChangePolicy", NoEffect, "It concerns only the kubelet"),
    ("ConfigMap.immutable Secret.immutable .type", NoEffect, "Only the keys count"),
    ("PersistentVolume.persistentVolumeReclaimPolicy StorageClass.volumeBindingMode .allowVolumeExpansion", NoEffect, "A volume is made for its first workload, keeps its size, and stays until `delete -volumes`"),
    ("Service.clusterIPs .ipFamilies .ipFamilyPolicy .externalTrafficPolicy .allocateLoadBalancerNodePorts .healthCheckNodePort .loadBalancerClass .sessionAffinityConfig .trafficDistribution Gateway.gatewayClassName .infrastructure", NoEffect, "The mesh and the ingress are built in"),
    ("PodDisruptionBudget.unhealthyPodEvictionPolicy", NoEffect, "A drain waits for the health of new instances"),

    ("ServiceAccount Role RoleBinding ClusterRole ClusterRoleBinding PodSecurityPolicy", Warned, "there is no Kubernetes API to give rights in"),
    ("IngressClass GatewayClass PriorityClass RuntimeClass", Warned, "orch has no such classes"),
    ("ServiceMonitor PodMonitor PrometheusRule", Warned, "there is no operator of Prometheus"),
    ("Pod.tolerations", Warned, "nodes have no taints"),
    ("Pod.priorityClassName .priority .preemptionPolicy .schedulerName .overhead", Warned, "all jobs have the same priority and scheduler"),
    ("Pod.dnsConfig .subdomain", Warned, "the mesh answers for Services, and asks the node's name servers for the rest"),
    ("Pod.readinessGates Probe.terminationGracePeriodSeconds", Warned, "only the checks and the pod's grace period count"),
    ("CronJob.startingDeadlineSeconds", Warned, "the last launch that was missed is made up for"),
    ("SecurityContext.seLinuxOptions", Warned, "the container has the engine's label"),
    ("Service.externalIPs .loadBalancerIP Gateway.addresses", Warned, "ports are open at the addresses of nodes"),
    ("StorageClass.allowedTopologies", Warned, "the plugin chooses where a volume is"),

    ("Deployment.paused Job.suspend Pod.schedulingGates", Refused, "orch does not hold a workload back: apply it when it is to run"),
    ("Job.podFailurePolicy .successPolicy .backoffLimitPerIndex .maxFailedIndexes .managedBy", Refused, "all failures of a Job count the same"),
    ("Container.lifecycle.postStart", Refused, "orch runs no hooks in containers: use an init container, or the `command`"),
    ("Pod.shareProcessNamespace .runtimeClassName .resourceClaims .resources .ephemeralContainers Container.volumeDevices", Refused, "the drivers have no such option"),
    ("Volume.ephemeral .csi .image .gitRepo .awsElasticBlockStore .azureDisk .azureFile .cephfs .cinder .fc .flexVolume .flocker .gcePersistentDisk .glusterfs .iscsi .photonPersistentDisk .portworxVolume .quobyte .rbd .scaleIO .storageos .vsphereVolume", Refused, "use a claim whose class has a CSI plugin; without this, the volume is an `emptyDir`"),
    ("PersistentVolume.awsElasticBlockStore .azureDisk .azureFile .cephfs .cinder .fc .flexVolume .flocker .gcePersistentDisk .glusterfs .iscsi .photonPersistentDisk .portworxVolume .quobyte .rbd .scaleIO .storageos .vsphereVolume", Refused, "use the CSI plugin of this storage"),
    ("PersistentVolumeClaim.dataSource .dataSourceRef .volumeAttributesClassName", Refused, "the volume would be empty: `orch volume create` can begin with a snapshot"),
    ("Service.loadBalancerSourceRanges", Refused, "the port would be open to all"),
    ("Service.externalName Endpoints EndpointSlice", Refused, "a name in the mesh leads only to pods: call the other host by its own name"),
    ("ResourceQuota LimitRange", Refused, "the namespace would have no limits: `orch quota apply` sets some"),
    ("CustomResourceDefinition APIService MutatingWebhookConfiguration ValidatingWebhookConfiguration", Refused, "there is no Kubernetes API, so operators do not work"),
    ("Kustomization", Refused, "it is for kustomize: use -k DIRECTORY"),
];

/// The keys of a row, with their kinds.
pub(crate) fn keys(row: &str) -> Vec<String> {
    let mut kind = "";
    let mut keys = Vec::new();
    for key in row.split(' ') {
        kind = key.split('.').next().filter(|own| !own.is_empty()).unwrap_or(kind);
        keys.push(if key.starts_with('.') { format!("{kind}{key}") } else { key.to_owned() });
    }
    keys
}

static BY_KEY: LazyLock<HashMap<String, (Fate, &str)>> = LazyLock::new(|| {
    ROWS.iter().flat_map(|(row, fate, text)| keys(row).into_iter().map(|key| (key, (*fate, *text)))).collect()
});

/// The fate of exactly this key, with its reason.
pub(crate) fn of(key: &str) -> Option<(Fate, &'static str)> {
    BY_KEY.get(key).copied()
}

/// Whether a row covers a field that the translation asks for.
pub(crate) fn mentions(key: &str) -> bool {
    let top = key.match_indices('.').nth(1).map_or(key, |(end, _)| &key[..end]);
    BY_KEY.contains_key(top)
}
