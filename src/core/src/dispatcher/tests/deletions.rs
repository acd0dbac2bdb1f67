//! Deletions that a change of leader interrupts.

use isthmus_model::{ExchangeKind, TopologyChange};

use super::rig::*;

const MANY: usize = 3000;

/// Commits one entry, which must leave the deletion unfinished, and starts a new term.
fn interrupt(rig: &mut Rig, with_checkpoint: bool) {
    assert!(rig.propose() && rig.commit());
    assert_eq!(rig.ledger.deleting().count(), 1);
    if with_checkpoint {
        rig.page_out(1000, 0, |_, _| false);
    }
    rig.crash();
}

#[test]
fn next_leader_finishes_deleting_an_exchange() {
    for with_checkpoint in [false, true] {
        let mut rig = Rig::new();
        rig.open("anna");
        rig.declare_exchange("anna", exchange("e", ExchangeKind::Direct));
        rig.declare("anna", queue("q"));
        for n in 0..MANY {
            rig.bind("anna", "e", &n.to_string(), "q");
        }
        rig.run();
        rig.topology("anna", TopologyChange::DeleteExchange { name: "e".into(), if_unused: false });
        interrupt(&mut rig, with_checkpoint);
        assert!(rig.dispatcher.topology().exchange(VHOST, "e").is_err());

        rig.open("anna");
        rig.declare_exchange("anna", exchange("e", ExchangeKind::Direct));
        rig.bind("anna", "e", "new", "q");
        rig.run();
        rig.crash();
        assert_eq!(rig.dispatcher.topology().binding_count(VHOST, "e"), 1, "a new one stays");
    }
}

#[test]
fn next_leader_finishes_deleting_a_vhost() {
    for with_checkpoint in [false, true] {
        let mut rig = Rig::new();
        rig.dispatcher.declare_vhost("other");
        rig.open("anna");
        rig.open_in("bert", "other");
        for n in 0..MANY {
            rig.declare("bert", queue(&n.to_string()));
        }
        rig.run();
        rig.delete_vhost("anna", "other");
        interrupt(&mut rig, with_checkpoint);
        assert!(!rig.dispatcher.has_vhost("other"));

        rig.dispatcher.declare_vhost("other");
        rig.run();
        rig.crash();
        assert_eq!(rig.dispatcher.topology().queue_count("other").ok(), Some(0), "a new one stays");
    }
}
