//! Forming a cluster, as far as it goes without a network.

use isthmus_broker::cluster::peer::{Directory, MemberId};
use isthmus_broker::storage::{Log, LogOptions, SimStorage};

use super::control::{Answer, Question};
use super::*;
use crate::config::Sources;
use crate::protocols::Protocols;

/// The configuration of `node`, one of two.
fn config(node: u32) -> Arc<Config> {
    let environment = [
        ("ISTHMUS__CLUSTER__NODE", node.to_string()),
        ("ISTHMUS__CLUSTER__NODES", r#"["1@127.0.0.1:1", "2@127.0.0.1:2"]"#.to_owned()),
        ("ISTHMUS__CLUSTER__TLS", "off".to_owned()),
    ];
    let environment =
        environment.map(|(name, value)| (name.into(), value.into())).into_iter().collect();
    Arc::new(
        Config::load(&Sources { environment, ..Sources::default() }, Protocols::default())
            .expect("valid"),
    )
}

/// The node that a process finds in `storage`.
fn node(node: u32, storage: &SimStorage) -> Forming {
    let known = identity::load(storage).expect("read");
    let unknown = Identity { node: node as u16, ..Identity::default() };
    let local = Local {
        directory: Directory::new(known.map_or(unknown, |known| known.identity)),
        security: Security::default(),
        options: PeerOptions::default(),
        random: Arc::new(fill),
    };
    let dialer = Dialer::new(local, TcpDial::default());
    Forming::new(&config(node), Arc::new(storage.clone()), dialer, known)
}

fn founders(forming: &Forming) -> Option<Vec<u64>> {
    Some(forming.founders()?.iter().map(|founder| founder.id.0).collect())
}

#[test]
fn operator_may_form_a_cluster_with_any_node() {
    for number in [1, 2] {
        let storage = SimStorage::new(1);
        let forming = node(number, &storage);
        assert_eq!(founders(&forming), None, "nothing is decided");
        forming.begin_alone().expect("it belongs to no cluster");
        forming.begin_alone().expect_err("it does now");
        assert_eq!(founders(&forming), Some(vec![number.into()]));
        // Also after a restart before consensus has started.
        assert_eq!(founders(&node(number, &storage)), Some(vec![number.into()]));
    }
}

#[test]
fn node_with_the_lowest_number_forms_the_cluster() {
    for (number, expected) in [(1, Some(vec![1, 2])), (2, None)] {
        let storage = SimStorage::new(1);
        let forming = node(number, &storage);
        forming.found(forming::new_id()).expect("written");
        assert_eq!(founders(&forming), expected);
        assert_eq!(founders(&node(number, &storage)), expected);
    }
}

#[tokio::test]
async fn member_that_has_not_read_its_data_forms_no_cluster() {
    let storage = SimStorage::new(1);
    let handling = Handling::new(Arc::new(node(2, &storage)));
    assert!(matches!(handling.answer(MemberId::NONE, Question::Hello).await, Answer::Hello(_)));
    let cluster = forming::new_id().to_string();
    let found = || Question::Found { cluster: cluster.clone() };
    assert!(matches!(handling.answer(MemberId::NONE, found()).await, Answer::Founding));
    // Started again: it may have been a member for years.
    let handling = Handling::new(Arc::new(node(2, &storage)));
    for question in [Question::Hello, found()] {
        match handling.answer(MemberId::NONE, question).await {
            Answer::Refused { reason, .. } => assert_eq!(reason, "this node is starting"),
            answer => panic!("{answer:?}"),
        }
    }
}

#[tokio::test]
async fn data_of_a_single_node_is_not_added_to_a_cluster() {
    let storage = SimStorage::new(1);
    let (log, _) = Log::open(Arc::new(storage.clone()), LogOptions::default()).expect("opens");
    log.close().expect("closes");
    let started = Peers::start(&config(1), Arc::new(storage)).await;
    let error = started.map(drop).expect_err("refused").to_string();
    assert!(error.contains("as node 1, with only that node in cluster.nodes"), "{error}");
}
