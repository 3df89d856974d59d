//! Tests that a node tolerates well-formed but nonsensical datagrams from any sender.

use alloc::{collections::BTreeMap, vec, vec::Vec};

use proptest::prelude::*;

use super::*;

const ME: u64 = 1;

fn me() -> Member {
    Member { id: NodeId::new(ME), address: ([10, 0, 0, ME as u8], 7301).into(), generation: 2 }
}

fn identity() -> impl Strategy<Value = SwimIdentity> {
    (ME..6, 1..4u32, 0..3u32).prop_map(|(id, generation, renewal)| {
        let address = ([10, 0, 0, id as u8], 7301).into();
        SwimIdentity { member: Member { id: NodeId::new(id), address, generation }, renewal }
    })
}

fn update() -> impl Strategy<Value = Update<SwimIdentity>> {
    let state = prop_oneof![Just(State::Alive), Just(State::Suspect), Just(State::Down)];
    let incarnation = prop_oneof![0..4u16, Just(u16::MAX - 1), Just(u16::MAX)];
    (identity(), incarnation, state).prop_map(|(id, incarnation, state)| Update::new(id, incarnation, state))
}

/// Generates any message about a member drawn from `about`.
pub(super) fn message(
    about: impl Strategy<Value = SwimIdentity>,
) -> impl Strategy<Value = Message<SwimIdentity>> {
    (0..10u8, about, 0..3u8).prop_map(|(kind, other, probe_number)| match kind {
        0 => Message::Ping(probe_number),
        1 => Message::Ack(probe_number),
        2 => Message::PingReq { target: other, probe_number },
        3 => Message::IndirectPing { origin: other, probe_number },
        4 => Message::IndirectAck { target: other, probe_number },
        5 => Message::ForwardedAck { origin: other, probe_number },
        6 => Message::Announce,
        7 => Message::Feed,
        8 => Message::Gossip,
        _ => Message::TurnUndead,
    })
}

fn datagram_event() -> impl Strategy<Value = Event> {
    // Most datagrams are addressed to this node, with an arbitrary renewal count.
    let to_me = (0..3u32).prop_map(|renewal| SwimIdentity { renewal, ..SwimIdentity::new(me()) });
    let to = prop_oneof![4 => to_me, 1 => identity()];
    let header = (identity(), 0..3u16, to, message(identity()));
    (header, prop::collection::vec(update(), 0..4)).prop_map(
        |((src, src_incarnation, dst, message), updates)| {
            Event::Datagram(codec::encode_frame(&codec::encode_body(
                &Header { src, src_incarnation, dst, message },
                &updates,
            )))
        },
    )
}

fn event() -> impl Strategy<Value = Event> {
    let member = || identity().prop_map(|identity| identity.member);
    prop_oneof![
        8 => datagram_event(),
        2 => Just(Event::Tick),
        1 => member().prop_map(Event::Greeted),
        1 => member().prop_map(|member| Event::Refused(member.id)),
        1 => member().prop_map(|member| Event::Answered(member.id)),
        1 => member().prop_map(|member| Event::Discovered(vec![member.address])),
    ]
}

/// Checks that effects are consistent: only an active member becomes inactive, and an active member is reported again
/// only with a higher generation.
fn check_effect(active: &mut BTreeMap<NodeId, Member>, effect: &Effect) {
    match effect {
        Effect::Active(member) => {
            assert_ne!(member.id, NodeId::new(ME));
            assert!(
                active
                    .insert(member.id, *member)
                    .is_none_or(|previous| previous.generation < member.generation)
            );
        }
        Effect::Inactive { id, .. } => assert!(active.remove(id).is_some()),
        Effect::Send { to, datagram } => {
            assert_ne!(to.id, NodeId::new(ME));
            assert!(codec::decode_frame(datagram).is_ok());
        }
        Effect::Greet(address) => assert_ne!(*address, ([10, 0, 0, ME as u8], 7301).into()),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]
    #[test]
    fn arbitrary_events_produce_consistent_effects(events in prop::collection::vec((event(), 0..400u64), 1..60), seed in any::<u64>()) {
        let mut swim = Swim::new(me(), Settings::default(), seed, []);
        let mut now = Duration::ZERO;
        let mut active = BTreeMap::new();
        for (event, delay_ms) in events {
            now += Duration::from_millis(delay_ms);
            swim.handle(now, event).iter().for_each(|effect| check_effect(&mut active, effect));
            prop_assert!(swim.deadline(now).is_none_or(|at| at >= now));
            prop_assert!(swim.nodes().all(|status| status.member.id != me().id), "the table must not contain this node");
            let table = swim.nodes().filter(|status| status.health.is_active()).map(|status| status.member);
            prop_assert_eq!(table.collect::<Vec<_>>(), active.values().copied().collect::<Vec<_>>());
        }
    }
}

/// Returns gossip from node 2 that reports `state` for `members`.
fn gossip(members: core::ops::Range<u64>, state: State) -> Event {
    let at = |id: u64| {
        let address = ([10, (id >> 16) as u8, (id >> 8) as u8, id as u8], 7301).into();
        SwimIdentity::new(Member { id: NodeId::new(id), address, generation: 1 })
    };
    let updates: Vec<_> = members.map(|id| Update::new(at(id), 0, state)).collect();
    let header =
        Header { src: at(2), src_incarnation: 0, dst: SwimIdentity::new(me()), message: Message::Gossip };
    Event::Datagram(codec::encode_frame(&codec::encode_body(&header, &updates)))
}

#[test]
fn evicted_members_are_removed_from_foca() {
    let mut swim = Swim::new(me(), Settings::default(), 1, []);
    for round in 1..=50u64 {
        let failures = gossip(round * 100..round * 100 + 100, State::Down);
        swim.handle(Duration::from_millis(round), failures);
    }
    let tracked = swim.protocol.iter_membership_state().count();
    assert_eq!((swim.nodes().count(), tracked), (table::MAX_INACTIVE + 1, table::MAX_INACTIVE + 1));
}

#[test]
fn a_million_fake_members_use_bounded_memory() {
    let mut swim = Swim::new(me(), Settings::default(), 1, []);
    for thousand in 1..=1000 {
        swim.handle(Duration::ZERO, gossip(thousand * 1000..thousand * 1000 + 1000, State::Alive));
    }
    let tracked = swim.protocol.iter_membership_state().count();
    assert!((table::MAX_ACTIVE..table::MAX_ACTIVE + 1000).contains(&tracked), "{tracked}");
    assert_eq!(swim.nodes().count(), tracked);

    // Updates about known members are still accepted, and failures free up capacity.
    swim.handle(Duration::ZERO, gossip(1000..2000, State::Down));
    swim.handle(Duration::ZERO, gossip(9_000_000..9_000_001, State::Alive));
    assert!(swim.nodes().any(|status| status.member.id == NodeId::new(9_000_000)));
}
