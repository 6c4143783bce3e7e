//! Claims and what they get.

use orch_import::VolumeKind;

use super::*;

fn with_claim(spec: &str) -> String {
    let pod = "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]";
    web("", pod, "volumeMounts: [{name: v, mountPath: /v, subPath: ./a/}]")
        + &object("PersistentVolumeClaim", "data", &format!("spec: {{{spec}}}"))
}

fn volume(text: &str) -> orch_import::Volume {
    let mut translation = translate(text).unwrap();
    jobs_of(&translation);
    translation.volumes.remove(0)
}

/// concepts/workloads/controllers/statefulset#stable-storage
#[test]
fn each_instance_of_a_stateful_set_has_its_name_and_its_volumes() {
    let spec = "replicas: 2, volumeClaimTemplates: [{metadata: {name: data}}, {metadata: {name: log}}]";
    let text = workload(
        "StatefulSet",
        "db",
        [spec, "nodeSelector: {disk: ssd}", "volumeMounts: [{name: data, mountPath: /d}]"],
    );
    let translation =
        crate::translate(&read_with(&text, Settings::default()).unwrap(), "shop", &Options::default()).unwrap();
    let group = jobs_of(&translation).remove(0).task_groups.remove(0);
    assert_eq!((&*group.networks[0].hostname, group.volumes["data"].per_alloc), ("db-${NOMAD_ALLOC_INDEX}", true));
    assert_eq!(translation.volumes.len(), 4);
    let second = &translation.volumes[1];
    assert!(
        second.neighbours == ["data-db.shop[1]", "log-db.shop[1]"] && second.text.contains("meta.disk"),
        "{}",
        second.text
    );
}

#[test]
fn a_claim_is_not_mounted_by_a_canary() {
    let group = group(&with_claim("accessModes: [ReadWriteOnce]"));
    assert_eq!((group.update.unwrap().canary, &*group.tasks[0].volume_mounts[0].sub_path), (None, "a"));
}

/// concepts/storage/persistent-volumes#binding
#[test]
fn a_claim_gets_the_smallest_volume_that_fits_or_waits() {
    let given = |name: &str, size: &str| {
        let spec = format!(
            "storageClassName: manual, capacity: {{storage: {size}}}, accessModes: [ReadWriteOnce], hostPath: {{path: /{name}}}"
        );
        object("PersistentVolume", name, &format!("spec: {{{spec}}}"))
    };
    let volumes = given("large", "9Gi") + &given("medium", "5Gi") + &given("small", "1Gi");
    let claim = |size: &str| {
        with_claim(&format!("storageClassName: manual, resources: {{requests: {{storage: {size}}}}}")) + &volumes
    };
    assert!(volume(&claim("3Gi")).text.contains("/medium"));
    assert!(volume(&(with_claim("volumeName: small") + &volumes)).text.contains("/small"));
    assert_fails(translate(&claim("1Ti")), &["needs a PersistentVolume"]);
}

/// concepts/storage/persistent-volumes#reserving-a-persistentvolume
#[test]
fn a_volume_that_is_kept_for_one_claim_goes_to_no_other() {
    let given = |reference: &str| {
        object("PersistentVolume", "disk", &format!("spec: {{claimRef: {{{reference}}}, hostPath: {{path: /disk}}}}"))
    };
    for claim in ["volumeName: disk", "storageClassName: ''"].map(with_claim) {
        let own = translate(&(claim.clone() + &given("name: data, namespace: default"))).unwrap();
        assert!(own.bound_volumes.contains("disk"));
        for other in ["name: data, namespace: shop", "name: logs"] {
            assert_fails(translate(&(claim.clone() + &given(other))), &["needs a PersistentVolume"]);
        }
    }
}

/// concepts/storage/storage-classes
#[test]
fn a_class_gives_the_plugin_and_says_whether_data_stays() {
    let class =
        object("StorageClass", "fast", "provisioner: ebs.csi.aws.com, parameters: {type: gp3}, reclaimPolicy: Retain");
    let text =
        with_claim("storageClassName: fast, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Ki}}")
            + &class;
    let created = volume(&text);
    assert!(
        created.kind == VolumeKind::Provisioned
            && ["ebs.csi.aws.com", "gp3", "1024", "single-node-writer"].iter().all(|part| created.text.contains(part))
    );
    assert!(translate(&text).unwrap().claimed[0].is_retained);
}

/// concepts/storage/volumes#nfs
#[test]
fn a_directory_of_a_file_server_is_a_share() {
    let share = volume(&web(
        "",
        "volumes: [{name: v, nfs: {server: nas, path: /a}}]",
        "volumeMounts: [{name: v, mountPath: /v}]",
    ));
    assert!(share.kind == VolumeKind::Share && share.text.contains("builtin-nfs"));
    assert_fails(translate(&web("", "volumes: [{name: v, rbd: {image: a}}]", "")), &["`Volume.rbd`"]);
}

#[test]
fn a_claim_gets_an_access_mode_where_the_objects_give_it_several_writers() {
    const POD: &str = "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]";
    const MOUNT: &str = "volumeMounts: [{name: v, mountPath: /v}]";
    let modes = |workloads: &str, access: &str| {
        let claim = object("PersistentVolumeClaim", "data", &format!("spec: {{accessModes: [{access}]}}"));
        let is_stated = |job: &Job| job.task_groups[0].volumes["v"].access_mode == "single-node-writer";
        jobs(&format!("{workloads}{claim}")).iter().map(is_stated).collect::<Vec<_>>()
    };
    let cron = |policy: &str| {
        let pod = format!("{{restartPolicy: Never, containers: [{{name: main, image: 'app:1', {MOUNT}}}], {POD}}}");
        let job = format!("{{spec: {{template: {{spec: {pod}}}}}}}");
        object(
            "CronJob",
            "dump",
            &format!("spec: {{schedule: '0 1 * * *', concurrencyPolicy: {policy}, jobTemplate: {job}}}"),
        )
    };
    let one = web("", POD, MOUNT);
    let reader =
        workload("Deployment", "reader", ["", POD, "volumeMounts: [{name: v, mountPath: /v, readOnly: true}]"]);
    assert_eq!(modes(&format!("{one}{reader}"), "ReadWriteOnce"), [false, false]);
    assert_eq!(modes(&cron("Forbid"), "ReadWriteOnce"), [false]);
    assert_eq!(modes(&cron("Allow"), "ReadWriteOnce"), [true]);
    assert_eq!(modes(&format!("{one}{}", cron("Forbid")), "ReadWriteOnce"), [true, true]);
    assert_eq!(modes(&web("replicas: 2", POD, MOUNT), "ReadWriteOnce"), [true]);
    // Its update starts the new pod first.
    assert_eq!(modes(&one, "ReadWriteMany"), [true]);
}
