use super::*;

fn errors(kind: &str, groups: Value) -> String {
    let job = canonical(json!({"ID": "j", "Type": kind, "TaskGroups": groups}));
    validate(&job, None, &ctx()).errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

#[track_caller]
fn expect(found: &str, expected: &str) {
    assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{found:?} lacks {expected:?}");
}

#[test]
fn the_dependency_of_a_group_must_be_one_that_can_be_met() {
    for (kind, dependency, expected) in [
        ("service", json!({"Group": "b"}), ""),
        ("service", json!({"Job": "other", "Condition": "completed"}), ""),
        ("service", json!({"Group": "once", "Condition": "completed"}), ""),
        ("batch", json!({"Group": "b", "Condition": "failed"}), ""),
        ("system", json!({"Group": "once", "Condition": "completed"}), "never completes"),
        ("service", json!({"Group": "b", "Condition": "completed"}), "group \"b\" never completes"),
        ("service", json!({"Group": "once", "Condition": "failed"}), "only possible in batch"),
        ("service", json!({"Group": "b", "Condition": "done"}), "not one of started, healthy"),
        ("service", json!({"Group": "b", "Timeout": 0}), "must be positive"),
        ("service", json!({"Group": "c"}), "no group \"c\""),
        ("service", json!({"Group": "a"}), "cycle: a -> a"),
        ("service", json!({"Job": "j", "Group": "later"}), "cycle: a -> later -> a"),
        ("service", json!({"Job": "j"}), "cannot wait for itself"),
        ("service", json!({"Task": "t"}), "only possible in the `depends_on` of a task"),
        ("service", json!({}), "needs `group` or `job`"),
    ] {
        let groups = json!([
            {"Name": "a", "Tasks": [task("t")], "DependsOn": [dependency]},
            {"Name": "b", "Tasks": [task("t")]},
            {"Name": "once", "Tasks": [task("t")], "RestartPolicy": {"On": "failure"}},
            {"Name": "later", "Tasks": [task("t")], "DependsOn": [{"Group": "a"}]},
        ]);
        expect(&errors(kind, groups), expected);
    }
}

#[test]
fn the_dependency_of_a_task_must_be_one_that_can_be_met() {
    let with = |name: &str, field: &str, value: Value| json!({"Name": name, "Driver": "mock_driver", field: value});
    for (dependencies, expected) in [
        (json!([{"Task": "b"}, {"Task": "before", "Condition": "completed"}]), ""),
        (json!([{"Task": "b", "Condition": "completed"}]), "task \"b\" never completes"),
        (json!([{"Task": "b", "Condition": "finished"}]), "use a `poststop` task"),
        (json!([{"Task": "after"}]), "task \"after\" starts later"),
        (json!([{"Task": "later"}]), "cycle: a -> later -> a"),
        (json!([{"Task": "c"}]), "no task \"c\""),
        (json!([{"Group": "g"}]), "move it to the group"),
        (json!(vec![json!({"Task": "b"}); 101]), "the limit is 100"),
    ] {
        let tasks = [
            with("a", "DependsOn", dependencies),
            task("b"),
            with("before", "Lifecycle", json!({"Hook": "prestart"})),
            with("after", "Lifecycle", json!({"Hook": "poststart"})),
            with("later", "DependsOn", json!([{"Task": "a"}])),
        ];
        expect(&errors("service", json!([{"Name": "g", "Tasks": tasks}])), expected);
    }
}

#[test]
fn groups_that_need_a_newer_client_are_kept_off_older_ones() {
    let exec =
        json!([{"Name": "s", "Provider": "nomad", "Checks": [check(json!({"Type": "exec", "Command": "true"}))]}]);
    for (setting, is_new) in [
        (("t/RestartPolicy", json!({"On": "failure"})), true),
        (("t/Services", exec), true),
        (("g/DependsOn", json!([{"Job": "other"}])), false),
    ] {
        let job = canonical(with("service", &[setting]));
        assert_eq!(validate(&job, None, &ctx()).errors, []);
        assert_eq!(
            job.task_groups[0].constraints.iter().any(|constraint| constraint.l_target == "${attr.orch.features}"),
            is_new
        );
    }
}

#[test]
fn a_target_that_can_complete_is_awaited_to_its_end_by_default() {
    for (kind, on, expected) in
        [("service", "", "healthy"), ("service", "failure", "completed"), ("batch", "", "completed")]
    {
        let job = canonical(json!({"ID": "j", "Type": kind, "TaskGroups": [
            {"Name": "a", "Tasks": [task("t")], "DependsOn": [{"Group": "b"}, {"Job": "other", "Group": "b"}]},
            {"Name": "b", "Tasks": [task("t")], "RestartPolicy": {"On": on}},
        ]}));
        assert_eq!(
            job.dependencies().map(|dependency| &*dependency.condition).collect::<Vec<_>>(),
            [expected, "healthy"]
        );
    }
}
