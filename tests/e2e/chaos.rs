//! One fault of each kind. `make chaos` runs more of them.

#[test]
fn acknowledged_writes_and_running_tasks_survive_every_fault() {
    orch_tests::chaos::run(orch_tests::chaos::CYCLE);
}
