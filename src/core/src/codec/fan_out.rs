//! Fan-outs in the log, and copies in pages and checkpoints.

use std::sync::Arc;

use isthmus_model::{QueueId, Time};

use super::message::{
    opt_annotations, placement, put_opt_annotations, put_placement, put_records, records,
};
use super::wire::{DecodeError, Reader, put_uint};
use crate::Fact;
use crate::fan_out::{FanOut, FanOutId};
use crate::paging::{CopiedRun, OwnState, Source};

pub(super) const FAN_OUT: u8 = 95;
pub(super) const PLACE: u8 = 96;
pub(super) const COPY: u8 = 97;

fn put_uints<const N: usize>(out: &mut Vec<u8>, numbers: [u64; N]) {
    numbers.into_iter().for_each(|number| put_uint(out, number));
}

pub(super) fn put(out: &mut Vec<u8>, fact: &Fact) {
    match fact {
        Fact::FanOut(fan_out) => {
            let FanOut { id, batch, published_at, targets } = &**fan_out;
            out.push(FAN_OUT);
            put_uints(out, [id.term, id.number, published_at.0]);
            put_records(out, batch, &[(0, batch.records.len() as u32)]);
            put_uint(out, targets.len() as u64);
            // Each target is written as its difference from the one before.
            let mut last = &(QueueId(0), None);
            for target in targets {
                put_uint(out, target.0.0 - last.0.0);
                out.push(u8::from(target.1 != last.1));
                if target.1 != last.1 {
                    put_opt_annotations(out, target.1.as_deref());
                }
                last = target;
            }
        }
        Fact::Place { id, targets, placements } => {
            out.push(PLACE);
            put_uints(out, [id.term, id.number, targets.start.into(), targets.end.into()]);
            put_uint(out, placements.len() as u64);
            placements.iter().for_each(|placement| put_placement(out, *placement));
        }
        Fact::Copy(copy) => {
            let CopiedRun { queue, first, len, source, own } = &**copy;
            out.push(COPY);
            put_uints(out, [queue.0, *first, (*len).into()]);
            put_uints(out, [source.page.0, source.page.1.into(), source.queue.0, source.first]);
            out.push(own.is_some().into());
            if let Some(own) = own {
                put_uints(out, [own.enqueued_at.0, own.delivery_count.into()]);
                put_opt_annotations(out, own.annotations.as_deref());
            }
        }
        _ => unreachable!("not a fact of a fan-out: {fact:?}"),
    }
}

fn id(r: &mut Reader<'_>) -> Result<FanOutId, DecodeError> {
    Ok(FanOutId { term: r.uint()?, number: r.uint()? })
}

pub(super) fn read_fan_out(r: &mut Reader<'_>) -> Result<Fact, DecodeError> {
    let (id, published_at, batch) = (id(r)?, Time(r.uint()?), records(r)?);
    // Copied, so that the messages do not keep the list of targets in memory.
    let batch = Arc::new(batch.compacted(0, batch.records.len() as u32));
    let mut last = (QueueId(0), None);
    let targets = r.list(|r| {
        let queue = last.0.0.checked_add(r.uint()?).filter(|queue| *queue > last.0.0);
        last.0 = QueueId(queue.ok_or(r.error("targets of a fan-out out of order"))?);
        if r.bool()? {
            last.1 = opt_annotations(r)?;
        }
        Ok(last.clone())
    })?;
    Ok(Fact::FanOut(Arc::new(FanOut { id, batch, published_at, targets })))
}

pub(super) fn read_place(r: &mut Reader<'_>) -> Result<Fact, DecodeError> {
    Ok(Fact::Place { id: id(r)?, targets: r.u32()?..r.u32()?, placements: r.list(placement)? })
}

pub(super) fn read_copy(r: &mut Reader<'_>) -> Result<Fact, DecodeError> {
    let (queue, first, len) = (QueueId(r.uint()?), r.uint()?, r.u32()?);
    let source =
        Source { page: (r.uint()?, r.u32()?), queue: QueueId(r.uint()?), first: r.uint()? };
    if len == 0 || first.max(source.first).checked_add(len.into()).is_none() {
        return Err(r.error("a copy of an invalid range of messages"));
    }
    let mut own = None;
    if r.bool()? {
        let (enqueued_at, delivery_count) = (Time(r.uint()?), r.u32()?);
        own = Some(OwnState { enqueued_at, delivery_count, annotations: opt_annotations(r)? });
    }
    Ok(Fact::Copy(Box::new(CopiedRun { queue, first, len, source, own })))
}
