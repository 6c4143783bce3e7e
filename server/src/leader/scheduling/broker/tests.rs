use super::*;
use uuid::Uuid;

fn eval(number: u128, job: &str, priority: u16, created: u64) -> Arc<Evaluation> {
    let key = JobKey::new(&"default".into(), &job.into());
    let id = EvalId::from_uuid(Uuid::from_u128(number));
    let mut eval = Evaluation::new(id, &key, priority, JobType::Service, Trigger::JobRegister);
    eval.create_index = StateIndex(created);
    Arc::new(eval)
}

const NOW: Timestamp = Timestamp(1_000_000_000);

#[test]
fn evaluations_are_leased_by_priority_then_by_age() {
    let mut broker = Broker::default();
    broker.offer(eval(1, "a", 50, 1), NOW);
    broker.offer(eval(2, "b", 80, 2), NOW);
    broker.offer(eval(3, "c", 50, 0), NOW);
    let now = Instant::now();
    let order: Vec<_> = (0..3).map(|token| broker.lease(token, now).unwrap().eval.job_id.to_string()).collect();
    assert_eq!(order, ["b", "c", "a"]);
    assert!(broker.lease(9, now).is_none());
}

#[test]
fn one_evaluation_per_job_is_leased_and_the_newest_pending_one_follows() {
    let mut broker = Broker::default();
    let now = Instant::now();
    broker.offer(eval(1, "a", 50, 1), NOW);
    let first = broker.lease(1, now).unwrap();
    broker.offer(eval(2, "a", 50, 2), NOW);
    broker.offer(eval(3, "a", 50, 3), NOW);
    assert!(broker.lease(2, now).is_none());
    broker.done(&first.eval.id, 1, Duration::ZERO, now);
    assert_eq!(broker.lease(3, now).unwrap().eval.id, eval(3, "a", 50, 3).id);
    let canceled = broker.take_superseded();
    assert_eq!(canceled.len(), 1);
    assert_eq!((canceled[0].id, canceled[0].status), (eval(2, "a", 50, 2).id, EvalStatus::Canceled));
}

#[test]
fn a_change_of_a_leased_evaluation_does_not_replace_a_newer_pending_one() {
    let mut broker = Broker::default();
    let now = Instant::now();
    broker.offer(eval(1, "a", 50, 1), NOW);
    let first = broker.lease(1, now).unwrap();
    broker.offer(eval(2, "a", 50, 2), NOW);
    broker.offer(Arc::clone(&first.eval), NOW);
    broker.done(&first.eval.id, 1, Duration::ZERO, now);
    assert_eq!(broker.lease(2, now).unwrap().eval.id, eval(2, "a", 50, 2).id);
}

#[test]
fn repeated_runs_of_an_evaluation_have_different_seeds() {
    let lease = |modified: u64, attempt: u32| {
        let mut eval = (*eval(1, "a", 50, 1)).clone();
        eval.modify_index = StateIndex(modified);
        Lease { eval: Arc::new(eval), token: 1, attempt, may_give_way: true }
    };
    let seeds = [lease(1, 0).seed(1), lease(1, 0).seed(2), lease(1, 1).seed(1), lease(2, 0).seed(1)];
    for (at, seed) in seeds.iter().enumerate() {
        assert!(!seeds[..at].contains(seed));
    }
    assert_eq!(lease(1, 0).seed(1), seeds[0], "another leader gets the same seed");
}

#[test]
fn an_evaluation_with_expired_leases_is_retried_and_then_fails() {
    let mut broker = Broker::default();
    let mut now = Instant::now();
    broker.offer(eval(1, "a", 50, 1), NOW);
    for attempt in 0..ATTEMPTS {
        let lease = broker.lease(u64::from(attempt), now).unwrap();
        assert_eq!(lease.attempt, attempt);
        now += LEASE;
        let given_up = broker.tick(now, NOW);
        assert_eq!(given_up.len(), usize::from(attempt + 1 == ATTEMPTS));
        now += Duration::from_secs(20);
        broker.tick(now, NOW);
    }
    assert!(!broker.has_ready());
    assert_eq!(broker.counts(), (0, 0, 0, 0));
}

#[test]
fn the_result_of_an_expired_lease_is_ignored() {
    let mut broker = Broker::default();
    let now = Instant::now();
    broker.offer(eval(1, "a", 50, 1), NOW);
    let lease = broker.lease(1, now).unwrap();
    broker.tick(now + LEASE, NOW);
    broker.tick(now + LEASE + Duration::from_secs(2), NOW);
    let again = broker.lease(2, now + LEASE + Duration::from_secs(2)).unwrap();
    broker.done(&lease.eval.id, 1, Duration::ZERO, now);
    assert!(broker.holds(&again.eval.id, 2));
    broker.done(&again.eval.id, 2, Duration::ZERO, now);
    assert_eq!(broker.counts(), (0, 0, 0, 0));
}

#[test]
fn a_delayed_evaluation_is_ready_when_it_is_due() {
    let mut broker = Broker::default();
    let mut later = (*eval(1, "a", 50, 1)).clone();
    later.wait_until = Timestamp(NOW.0 + 5);
    broker.offer(Arc::new(later), NOW);
    assert!(!broker.has_ready());
    broker.tick(Instant::now(), Timestamp(NOW.0 + 5));
    assert!(broker.has_ready());
}

fn later(number: u128, job: &str, due: i64) -> Arc<Evaluation> {
    let mut later = (*eval(number, job, 50, 1)).clone();
    later.wait_until = Timestamp(NOW.0 + due);
    Arc::new(later)
}

#[test]
fn delayed_evaluations_become_ready_in_the_order_of_their_due_times() {
    let mut broker = Broker::default();
    let now = Instant::now();
    for number in 0..10_000_u16 {
        broker.offer(later(u128::from(number), &format!("job-{number}"), 10_000 - i64::from(number)), NOW);
    }
    broker.offer(eval(99_999, "job-7", 50, 2), NOW);
    assert_eq!(
        broker.lease(1, now).unwrap().eval.job_id.as_str(),
        "job-7",
        "a delayed evaluation does not block its job"
    );
    assert_eq!(broker.counts(), (0, 1, 0, 10_000));
    broker.tick(now, Timestamp(NOW.0 + 3));
    assert_eq!(broker.counts(), (3, 1, 0, 9_997));
    let first = broker.lease(2, now).unwrap().eval.wait_until;
    assert!(first <= Timestamp(NOW.0 + 3));
}

#[test]
fn a_changed_due_time_replaces_the_old_one() {
    let mut broker = Broker::default();
    let now = Instant::now();
    broker.offer(later(1, "a", 5), NOW);
    broker.offer(later(1, "a", 9), NOW);
    broker.tick(now, Timestamp(NOW.0 + 5));
    assert_eq!(broker.counts(), (0, 0, 0, 1));
    let mut ended = (*later(1, "a", 5)).clone();
    ended.status = EvalStatus::Canceled;
    broker.offer(Arc::new(ended), NOW);
    assert_eq!(broker.counts(), (0, 0, 0, 0));
}

#[test]
fn delayed_evaluations_of_a_stopped_job_are_canceled() {
    let mut broker = Broker::default();
    broker.offer(later(1, "a", 5), NOW);
    broker.offer(later(2, "a", 9), NOW);
    broker.offer(later(3, "b", 5), NOW);
    let mut stop = (*eval(4, "a", 50, 2)).clone();
    stop.trigger = Trigger::JobDeregister;
    broker.offer(Arc::new(stop), NOW);
    assert_eq!(broker.take_superseded().len(), 2);
    assert_eq!(broker.counts(), (1, 0, 0, 1));
}

fn of_system_job(number: u8, trigger: Trigger) -> Arc<Evaluation> {
    Arc::new(Evaluation { kind: JobType::System, trigger, ..(*eval(number.into(), "a", 50, number.into())).clone() })
}

/// A broker whose system job has had one evaluation that computed for `cost`.
fn evaluated_for(cost: Duration, now: Instant) -> Broker {
    let mut broker = Broker::default();
    broker.offer(of_system_job(1, Trigger::NodeUpdate), NOW);
    let lease = broker.lease(1, now).unwrap();
    broker.done(&lease.eval.id, 1, cost, now);
    broker
}

#[test]
fn changes_of_nodes_share_one_evaluation_after_a_costly_one() {
    let now = Instant::now();
    let cost = Duration::from_millis(20);
    let mut broker = evaluated_for(cost, now);
    (2..=4).for_each(|number| broker.offer(of_system_job(number, Trigger::NodeUpdate), NOW));
    broker.tick(now, NOW);
    assert!(!broker.has_ready());
    assert_eq!(broker.due_in(now, NOW), Some(cost * REST_FACTOR));
    broker.tick(now + cost * REST_FACTOR, NOW);
    assert_eq!(broker.lease(2, now).unwrap().eval.create_index, StateIndex(4));
    assert_eq!(broker.take_superseded().len(), 2);
}

#[test]
fn neither_a_new_version_nor_a_small_cluster_waits_for_a_rest() {
    for (millis, trigger) in [(20, Trigger::JobRegister), (1, Trigger::NodeUpdate)] {
        let mut broker = evaluated_for(Duration::from_millis(millis), Instant::now());
        broker.offer(of_system_job(2, trigger), NOW);
        assert!(broker.has_ready(), "{trigger:?}");
    }
}

#[test]
fn an_evaluation_gives_way_to_the_queue_but_not_for_ever() {
    let mut broker = Broker::default();
    let now = Instant::now();
    broker.offer(eval(1, "backup", 10, 2), NOW);
    let first = broker.lease(1, now).unwrap();
    assert!(first.may_give_way);
    broker.give_way(&first.eval.id, 1, now);
    assert!(broker.lease(2, now).is_none());
    broker.resume_after_queue();
    assert!(!broker.lease(2, now + MAX_GIVING_WAY).unwrap().may_give_way);
}
