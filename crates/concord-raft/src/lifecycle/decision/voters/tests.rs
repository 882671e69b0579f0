//! The plan, by example and over all small clusters.

use super::*;
use crate::networks::network_of;

const SECOND: Duration = Duration::from_secs(1);

/// Builds a cluster that member 1 leads. Each word is a member: `V`oter, `L`earner or `R`eplica. Then come its zone (`a` to
/// `c`), `s`topping, `u`nfit, `t`oo small, `e`nded, `m`anual, `r`eturned, `h`ad a vote, its seconds of silence, and `@` the member whose address
/// it has.
fn cluster(wanted: Option<u8>, words: &str) -> Cluster {
    fn marked<T: Copy>(word: &str, marks: &[(char, T)], plain: T) -> T {
        marks
            .iter()
            .find(|(mark, _)| word.contains(*mark))
            .map_or(plain, |(_, it)| *it)
    }
    let member = |(id, word): (u64, &str)| {
        let own = id.to_string();
        let (word, place) = word.split_once('@').unwrap_or((word, &own));
        let silence = SECOND * word.trim_start_matches(char::is_alphabetic).parse().unwrap_or(0);
        let plain = if silence.is_zero() {
            Condition::Fit
        } else {
            Condition::Silent
        };
        Member {
            id: NodeId::new(id),
            address: format!("node-{place}:1"),
            zone: word.matches(['a', 'b', 'c']).collect(),
            kind: marked(word, &[('L', Kind::Learner), ('R', Kind::Replica)], Kind::Voter),
            wish: marked(word, &[('m', Wish::Manual), ('r', Wish::VoteBack)], Wish::Vote),
            condition: marked(
                word,
                &[('s', Condition::Stopping), ('u', Condition::Unfit)],
                plain,
            ),
            is_too_small: word.contains('t'),
            has_ended: word.contains('e'),
            unreachable_leader: word.contains('x').then_some(NodeId::new(1)),
            had_vote: word.contains('h'),
            setting: wanted,
            silence,
            absence: silence,
        }
    };
    Cluster {
        leader: NodeId::new(1),
        members: (1..).zip(words.split(' ')).map(member).collect(),
        wanted,
        adopted: wanted,
        has_record: true,
        remove_dead_after: None,
        since_removal: Duration::MAX,
        election_max: SECOND,
        shrinks_to_one: false,
    }
}

fn apply(cluster: &mut Cluster, step: Step) {
    let (mut promoted, mut demoted, mut gone) = (Vec::new(), None, Vec::new());
    match step {
        Step::Adopt(count) => (cluster.wanted, cluster.adopted) = (Some(count), Some(count)),
        Step::Promote(members) => promoted = members,
        Step::Demote { voter, successor, .. } => {
            (demoted, promoted) = (Some(voter), Vec::from_iter(successor))
        }
        Step::Transfer(to) => cluster.leader = to,
        Step::Forget(members) => gone = members,
        Step::Remove { member, successor } => {
            (gone, promoted) = (vec![member], Vec::from_iter(successor));
            cluster.since_removal = Duration::ZERO;
        }
    }
    cluster.members.retain(|member| !gone.contains(&member.id));
    for member in &mut cluster.members {
        if promoted.contains(&member.id) {
            assert_eq!((member.kind, member.condition), (Kind::Learner, Condition::Fit));
            member.kind = Kind::Voter;
        } else if demoted == Some(member.id) {
            assert_ne!(member.id, cluster.leader);
            (member.kind, member.had_vote) = (Kind::Learner, true);
        }
    }
}

fn has_quorum(cluster: &Cluster) -> bool {
    cluster.voters().filter(|voter| voter.answers()).count() * 2 > cluster.voters().count()
}

/// Applies all steps. Returns the voters and the other members.
fn settle(cluster: &mut Cluster) -> String {
    for steps in 0.. {
        let Some(step) = plan(cluster) else { break };
        apply(cluster, step);
        assert!(steps < 16 && has_quorum(cluster), "{cluster:#?}");
    }
    let ids = |votes: bool| -> String {
        let members = cluster
            .members
            .iter()
            .filter(|member| (member.kind == Kind::Voter) == votes);
        members.map(|member| member.id.to_string()).collect()
    };
    format!("{}/{}", ids(true), ids(false))
}

#[test]
fn a_cluster_keeps_its_set_number_of_voters() {
    for (members, end) in [
        ("V L", "1/2"),
        ("V L L L", "123/4"),
        ("V V Lu Ls Lm R L", "127/3456"),
        ("V V9 V V V", "134/25"),
        ("V V4 V L", "123/4"),
        ("V V5 V L", "134/2"),
        ("V V999 V Lu R", "123/45"),
        ("V Vs V", "123/"),
        ("Vs Vs Vs Ls Ls L L L", "678/12345"),
        ("Vs L", "2/1"),
        ("Va Va Va La Lb Lc", "156/234"),
        ("Va Vb Vcs La Lc", "125/34"),
        ("Va Va Vb Lb", "123/4"),
        ("V V V L59 L60 R60", "123/4"),
    ] {
        assert_eq!(settle(&mut cluster(Some(3), members)), end, "{members}");
    }
    let crowd = format!("V V V{}", " L5".repeat(ABSENT_MAX + 1));
    assert_eq!(settle(&mut cluster(Some(3), &crowd)), "123/");
    assert_eq!(
        plan(&cluster(Some(3), "L V V V")),
        Some(Step::Transfer(NodeId::new(2)))
    );
}

#[test]
fn without_a_number_every_member_votes() {
    for (members, end) in [
        ("V L L L Lm R", "1234/56"),
        ("V V999 V L", "123/4"),
        ("V V9 V Lr", "1234/"),
        ("V V9 Vs L", "124/3"),
        ("V Vs", "12/"),
        ("Vs V V V", "234/1"),
        ("V Vs V Vm", "1234/"),
        ("V Vs V V V", "12345/"),
        ("V V1 V1 V V Lm@2 L@3", "14567/"),
        ("V V1 V R@2", "123/4"),
        ("V L999 R999 Lh599 Lh600", "1/234"),
    ] {
        assert_eq!(settle(&mut cluster(None, members)), end, "{members}");
    }
}

#[test]
fn without_a_membership_record_no_voter_is_demoted() {
    for (members, end) in [
        ("V Vs V9 L", "123/4"),
        ("V V V V L999", "1234/5"),
        ("V V59 V L@2", "123/4"),
        ("V V60 V L@2", "134/"),
    ] {
        let mut cluster = cluster(Some(3), members);
        cluster.has_record = false;
        assert_eq!(settle(&mut cluster), end, "{members}");
    }
}

#[test]
fn dead_voters_are_removed_one_at_a_time_if_that_is_asked_for() {
    for (wanted, members, end) in [
        (None, "V V59 V V", "1234/"),
        (None, "V V60 V90 V V", "1245/"),
        (None, "V V99 V Lu R", "123/45"),
        (None, "V V99 V Lm R60 R60", "134/"),
        (None, "V V99 V99 V99 V", "12345/"),
        (None, "V L60", "1/"),
        (Some(5), "V V99 V V V", "12345/"),
    ] {
        for has_record in [false, true] {
            let mut cluster = cluster(wanted, members);
            (cluster.remove_dead_after, cluster.has_record) = (Some(60 * SECOND), has_record);
            assert_eq!(settle(&mut cluster), end, "{members}");
        }
    }
    let mut slow = cluster(None, "V V99 V V");
    (slow.remove_dead_after, slow.members[1].absence) = (Some(60 * SECOND), Duration::ZERO);
    assert_eq!(plan(&slow), None, "only its heartbeats are late");
}

#[test]
fn a_changed_setting_counts_when_all_voters_have_it() {
    let mut cluster = cluster(Some(3), "V V V L L");
    for (n, end) in ["123/45", "123/45", "12345/"].into_iter().enumerate() {
        cluster.members[n].setting = Some(5);
        assert_eq!(settle(&mut cluster), end);
    }
    cluster.wanted = Some(3);
    assert_eq!(
        settle(&mut cluster),
        "123/45",
        "a command outlasts an unchanged setting"
    );
}

#[test]
fn every_small_cluster_settles_with_a_quorum() {
    const WORDS: [&str; 8] = ["Va", "Vb", "Vs", "V9", "La", "Lc", "Ls", "L@2"];
    for code in 0..1_usize << 14 {
        let words = [0, 3, 6, 9].map(|shift| WORDS[code >> shift & 7]).join(" ");
        let words = format!("{} {words}", ["Va", "Vs"][code >> 12 & 1]);
        let mut cluster = cluster([None, Some(3)][code >> 13], &words);
        let before = cluster.voters().count();
        if has_quorum(&cluster) {
            settle(&mut cluster);
            let least = cluster.wanted.map_or(before, |_| before.min(3));
            assert!(
                words.contains("Vs") || cluster.voters().count() >= least,
                "{words}"
            );
        }
    }
}

/// Returns the addresses of the voters after all steps. The first three members vote at first.
fn spread_over(addresses: &[&str]) -> Vec<String> {
    let words = ["V"; 3].into_iter().chain(std::iter::repeat("L"));
    let mut cluster = cluster(
        Some(3),
        &words.take(addresses.len()).collect::<Vec<_>>().join(" "),
    );
    for (member, address) in cluster.members.iter_mut().zip(addresses) {
        member.address = format!("{address}:1");
    }
    for _ in 0..addresses.len() {
        if let Some(step) = plan(&cluster) {
            apply(&mut cluster, step);
        }
    }
    assert_eq!(plan(&cluster), None);
    let voters = cluster
        .voters()
        .map(|voter| voter.address.trim_end_matches(":1").to_owned());
    voters.collect()
}

#[test]
fn without_zones_the_votes_spread_over_the_networks_of_any_size() {
    let by_machine = [
        "10.7.1.1", "10.7.1.2", "10.7.1.3", "10.7.2.1", "10.7.2.2", "10.7.3.1",
    ];
    assert_eq!(spread_over(&by_machine), ["10.7.1.1", "10.7.2.1", "10.7.3.1"]);
    let by_zone = ["10.0.1.1", "10.0.5.1", "10.0.9.1", "10.0.20.1", "10.0.40.1"];
    assert_eq!(spread_over(&by_zone), ["10.0.1.1", "10.0.20.1", "10.0.40.1"]);
    let ipv6 = [
        "[fd00:1::1]",
        "[fd00:1::2]",
        "[fd00:1::3]",
        "[fd00:2::1]",
        "[fd00:3::1]",
    ];
    assert_eq!(spread_over(&ipv6), ["[fd00:1::1]", "[fd00:2::1]", "[fd00:3::1]"]);
    let one_network = ["10.7.1.1", "10.7.1.2", "10.7.1.3", "10.7.1.200"];
    assert_eq!(spread_over(&one_network), one_network[..3]);
    assert_eq!(network_of("10.7.1.9:1").as_deref(), Some("10.7.1.0/24"));
    assert_eq!(["127.0.0.1:1", "db:1"].map(network_of), [None, None]);
}

#[test]
fn a_stopping_voter_waits_only_for_a_learner_that_can_still_become_its_successor() {
    for (learner, is_awaited) in [
        ("Lu", true),
        ("L2", true),
        ("Lut", false),
        ("Lum", false),
        ("Le2", false),
        ("L9", false),
        ("Ls", false),
    ] {
        let cluster = cluster(Some(3), &format!("V Vs V {learner}"));
        assert_eq!(
            awaited_successor(&cluster, NodeId::new(2)).is_some(),
            is_awaited,
            "{learner}"
        );
    }
}
