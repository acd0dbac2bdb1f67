//! What cannot be seen from outside: batching, holding back, and any split or damage of the input.

use isthmus_amqp10::codec::descriptor::{self, DETACH, DISPOSITION, FLOW, TRANSFER};
use isthmus_amqp10::codec::{
    ACCEPTED, Binary, Close, Declare, Described, Discharge, Disposition, Encode, Encoded, Header,
    Map, Properties, RECEIVER, Symbol, TransactionalState, Transfer, frame,
};
use isthmus_contract::{Command, Event, Input, Session, Shortage};
use isthmus_model::Time;
use proptest::prelude::*;
use proptest::sample::Index;

use crate::echo::{Echo, opening};

fn opened() -> Echo {
    let mut echo = Echo::new();
    echo.feed(&opening());
    echo.commands.clear();
    echo
}

fn transfer(out: &mut Vec<u8>, transfer: Transfer<'_>, sections: &[&dyn Encode]) {
    let message: Vec<u8> = sections.iter().flat_map(|section| Encoded::of(section).0).collect();
    frame::write(out, 0, &transfer, &message);
}

fn on(handle: u32, id: u32) -> Transfer<'static> {
    Transfer { handle, delivery_id: Some(id), ..Transfer::default() }
}

fn messages(ids: std::ops::Range<u32>) -> Vec<u8> {
    let mut out = Vec::new();
    ids.for_each(|id| transfer(&mut out, on(0, id), &[&Described(descriptor::DATA, Binary(b"m"))]));
    out
}

fn accept(out: &mut Vec<u8>, first: u32) {
    let accepted =
        Disposition { role: RECEIVER, first, last: None, settled: true, state: ACCEPTED };
    frame::write(out, 0, &accepted, &[]);
}

/// A dialogue that uses every link.
fn dialogue() -> Vec<u8> {
    let mut out = [opening(), messages(0..2)].concat();
    let value = |value: &dyn Encode| Described(descriptor::AMQP_VALUE, Encoded::of(value));
    let to = |to| Properties { to: Some(to), subject: Some("PUT"), ..Properties::default() };
    transfer(&mut out, on(2, 2), &[&value(&Declare::default())]);
    let txn_id = Binary(&[0, 0, 0, 0, 0, 0, 0, 1]);
    let state = Encoded::of(&TransactionalState { txn_id, ..TransactionalState::default() });
    let delay = Encoded::of(&Map(&[(Symbol("x-opt-delivery-delay"), &5i64)]));
    let annotations = Described(descriptor::MESSAGE_ANNOTATIONS, delay);
    let first = Transfer { state: state.item(), more: true, ..on(1, 3) };
    transfer(&mut out, first, &[&Header::default(), &annotations]);
    transfer(&mut out, on(1, 3), &[&to("a,topic://b"), &value(&Map(&[("n", &1u8)]))]);
    transfer(&mut out, on(2, 4), &[&value(&Discharge { txn_id, fail: false })]);
    transfer(&mut out, on(3, 5), &[&to("/exchanges/x"), &value(&Map(&[("type", &"topic")]))]);
    accept(&mut out, 0);
    frame::write(&mut out, 0, &Close::default(), &[]);
    out
}

#[test]
fn one_read_is_one_command_in_both_directions() {
    let mut echo = opened();
    let frames = echo.feed(&messages(0..500));
    assert_eq!(frames, [vec![TRANSFER; 500], vec![DISPOSITION]].concat());
    let mut accepts = Vec::new();
    (0..500).for_each(|id| accept(&mut accepts, id));
    echo.feed(&accepts);
    let [Command::Publish(publish), Command::Settle { settlements, .. }] = &echo.commands[..]
    else {
        panic!("{} commands", echo.commands.len());
    };
    assert_eq!((publish.batch.records.len(), settlements.len(), settlements[0].len), (500, 1, 500));
}

#[test]
fn credit_is_renewed_only_for_what_is_stored() {
    let mut echo = opened();
    assert_eq!(echo.feed(&messages(0..5000)).last(), Some(&FLOW));
    let mut input = Input::new();
    input.extend(&messages(5000..15_000));
    echo.session.handle_bytes(Time(0), &mut input);
    assert_eq!(echo.feed(&[]).first(), Some(&DETACH));
}

#[test]
fn a_shortage_and_a_rate_limit_hold_transfers_back() {
    let mut echo = opened();
    let memory = Shortage { memory: true, ..Shortage::NONE };
    echo.session.handle_event(Time(0), Event::Pressure(memory));
    assert_eq!(echo.feed(&[]), [FLOW; 4]);
    assert!(echo.feed(&messages(0..3)).is_empty() && echo.session.is_holding());
    echo.session.handle_timeout(Time::from_millis(1_000_000));
    echo.session.handle_event(Time(0), Event::Pressure(Shortage::NONE));
    echo.session.limit_publishes(2);
    assert_eq!(echo.feed(&[])[4..], [TRANSFER, TRANSFER, DISPOSITION]);
    echo.session.limit_publishes(2);
    assert_eq!(echo.feed(&[]), [TRANSFER, DISPOSITION]);
}

#[test]
fn every_split_of_the_input_publishes_the_same() {
    let dialogue = dialogue();
    for piece in 1..=dialogue.len() {
        let mut echo = Echo::new();
        let frames: Vec<u64> = dialogue.chunks(piece).flat_map(|bytes| echo.feed(bytes)).collect();
        assert_eq!((frames.last(), echo.session.close_reason()), (Some(&descriptor::CLOSE), None));
        let mut published = Vec::new();
        for command in &echo.commands {
            if let Command::Publish(publish) = command {
                let batch = &publish.batch;
                published
                    .extend(batch.records.iter().map(|r| (batch.routing_key(r), batch.body(r))));
            }
        }
        let (plain, json) = (&b"m"[..], &br#"{"n":1}"#[..]);
        assert_eq!(published, [("q", plain), ("q", plain), ("a", json), ("b", json)]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn damaged_input_gets_valid_frames(damage in prop::collection::vec(any::<(Index, u8)>(), 1..4)) {
        let mut bytes = dialogue();
        for (at, byte) in damage {
            *at.get_mut(&mut bytes) = byte;
        }
        let frames = Echo::new().feed(&bytes);
        prop_assert!(frames.iter().rev().skip(1).all(|frame| *frame != descriptor::CLOSE));
    }
}
