//! The rules of membership, played call by call.

use tokio::sync::oneshot::Receiver;

use super::*;

struct Play {
    group: Membership,
    now: Duration,
    stored: Option<Group>,
}

impl Play {
    fn new(stored: Option<Group>) -> Play {
        Play { group: Membership::new(stored.clone(), 7, Duration::ZERO), now: Duration::ZERO, stored }
    }

    fn pass(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.group.expire(self.now);
        self.stored = self.group.take_change().cloned().or(self.stored.take());
        self.group.send_replies();
    }

    fn call<T>(&mut self, call: impl FnOnce(Reply<T>) -> Call) -> Receiver<Result<T>> {
        let (reply, replied) = oneshot::channel();
        self.group.handle(Ok(1), call(reply), self.now);
        self.pass(0);
        replied
    }

    fn join(&mut self, id: &str, instance: Option<&str>) -> Receiver<Result<Joined>> {
        let (id, instance, protocols) =
            (id.into(), instance.map(Into::into), vec![("range".into(), Bytes::new())]);
        let member =
            Member { id, instance, session_ms: 10_000, rebalance_ms: 30_000, protocols, ..Member::default() };
        self.call(|reply| {
            Call::Join(Join { member, kind: "consumer".into(), ..Join::default() }.into(), reply)
        })
    }

    fn heartbeat(&mut self, member: &Identity) -> Option<Code> {
        answer(self.call(|reply| Call::Heartbeat(member.clone(), reply))).err().and_then(|error| error.code())
    }

    /// A stable group of a static leader and a dynamic member, each assigned its own id.
    fn of_two() -> (Play, [Identity; 2]) {
        let mut play = Play::new(None);
        let joins = [Some("a"), None].map(|instance| (play.join("", instance), instance));
        play.pass(1);
        let members = joins.map(|(joined, instance)| identity(answer(joined).unwrap(), instance));
        let waiting = play.call(|reply| Call::Sync(members[1].clone(), Vec::new(), reply));
        let assignments =
            members.iter().map(|member| (member.id.clone(), member.id.clone().into())).collect();
        answer(play.call(|reply| Call::Sync(members[0].clone(), assignments, reply))).unwrap();
        assert_eq!(answer(waiting).unwrap(), members[1].id);
        (play, members)
    }
}

fn answer<T>(mut replied: Receiver<Result<T>>) -> Result<T> {
    replied.try_recv().expect("it was answered")
}

fn identity(joined: Joined, instance: Option<&str>) -> Identity {
    Identity {
        group: "g".into(),
        generation: joined.generation.unwrap(),
        id: joined.id,
        instance: instance.map(Into::into),
    }
}

#[test]
fn a_new_coordinator_needs_no_rebalance() {
    let (play, members) = Play::of_two();
    let mut next = Play::new(play.stored.clone());
    next.pass(9);
    assert_eq!(members.each_ref().map(|member| next.heartbeat(member)), [None, None]);
    assert_eq!(next.stored, play.stored);
}

#[test]
fn a_static_member_returns_to_its_assignment_and_fences_its_old_id() {
    let (mut play, [old, other]) = Play::of_two();
    let joined = answer(play.join("", Some("a"))).unwrap();
    assert_eq!(joined.leader, old.id);
    let new = identity(joined, Some("a"));
    assert_eq!(answer(play.call(|reply| Call::Sync(new.clone(), Vec::new(), reply))).unwrap(), old.id);
    assert_eq!((play.heartbeat(&other), play.heartbeat(&old)), (None, Some(Code::FENCED_INSTANCE_ID)));
    assert_eq!(play.stored.unwrap().check_generation(&new), Ok(0));
}

#[test]
fn a_silent_member_is_removed_and_the_last_one_leaves_an_empty_group() {
    let (mut play, [silent, other]) = Play::of_two();
    play.pass(6);
    assert_eq!(play.heartbeat(&other), None);
    play.pass(6);
    assert_eq!(play.heartbeat(&other), Some(Code::REBALANCE_IN_PROGRESS));
    let joined = answer(play.join(&other.id, None)).unwrap();
    assert_eq!((joined.generation, &joined.leader, joined.members.len()), (Some(2), &other.id, 1));
    assert_eq!(play.heartbeat(&silent), Some(Code::UNKNOWN_MEMBER_ID));
    assert_eq!(play.heartbeat(&other), Some(Code::ILLEGAL_GENERATION));
    play.pass(11);
    assert!(play.group.is_idle() && play.stored.unwrap().members.is_empty());
}

#[test]
fn a_rebalance_does_not_wait_for_ever_for_a_member_that_only_sends_heartbeats() {
    let (mut play, [leader, stuck]) = Play::of_two();
    let joining = play.join(&leader.id, Some("a"));
    for _ in 0..6 {
        assert_eq!(play.heartbeat(&stuck), Some(Code::REBALANCE_IN_PROGRESS));
        play.pass(5);
    }
    assert_eq!(answer(joining).unwrap().members.len(), 1);
}
