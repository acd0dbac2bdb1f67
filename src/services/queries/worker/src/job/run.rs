//! Runs a query: restores its state, then reads, computes and commits.

use std::time::{Duration, Instant};

use datafusion_common::{Result, exec_datafusion_err};
use isthmus_query_protocol::{
    Commit, Counts, Fetched, Opened, PART_BYTES_MAX, Position, Read, Restore, Restored, Section,
    Shrink, Stall, frame,
};

use super::checkpoint::{self, Checkpoints, Restorer};
use super::legacy_state::LegacyState;
use super::{Requests, ask, limits};
use crate::input::merge::Merge;
use crate::input::{Decoded, Input, Watermarks, alignment};
use crate::output::Outbox;
use crate::plan::Program;
use crate::problem;

/// Without results, positions and state are committed this often.
const COMMIT_EVERY: Duration = Duration::from_secs(1);

/// A query without input reports its watermark and memory this often.
const REPORT_EVERY: Duration = Duration::from_secs(60);

/// How long a read waits for records, and so how late a window on processing time can close.
const WAIT_MS: u64 = 500;

pub struct Run<'a> {
    broker: &'a mut dyn Requests,
    program: Program,
    merge: Merge,
    /// A preview has no state.
    checkpoints: Option<Checkpoints>,
    outbox: Outbox,
    watermarks: Vec<Watermarks>,
    committed_at: Instant,
    has_changed: bool,
    /// See [`Commit::oldest_ms`].
    oldest_ms: Option<u64>,
    /// Whether the last commit has reported a stall.
    is_stalled: bool,
}

impl<'a> Run<'a> {
    pub fn open(
        broker: &'a mut dyn Requests,
        sql: &str,
        program: Program,
        is_preview: bool,
    ) -> Result<Run<'a>> {
        let (opened, _): (Opened, _) = ask(broker, "open", &frame::encode(&program.plan))?;
        let mut run = Run {
            broker,
            merge: Merge::new(&program, opened.memory_limit_bytes),
            program,
            checkpoints: (!is_preview).then(Checkpoints::default),
            outbox: Outbox::default(),
            watermarks: Vec::new(),
            committed_at: Instant::now(),
            has_changed: true,
            oldest_ms: None,
            is_stalled: false,
        };
        if opened.state_bytes > 0 {
            let legacy = opened.has_legacy_state.then(|| LegacyState::new(sql, &run.program.graph));
            run.restore(Restorer::new(legacy.transpose()?)).map_err(|error| {
                exec_datafusion_err!("cannot restore the state: {}", problem::text(&error))
            })?;
        }
        for Position { input, partition, offset } in opened.positions {
            run.input(input)?.progress.partition(&partition).position = offset;
        }
        // Windows that were closed before a change of the SQL stay closed.
        let kept = opened.watermarks.into_iter().filter(|_| opened.state_bytes == 0);
        for (input, kept) in run.program.inputs.iter_mut().zip(kept) {
            input.progress.watermarks.event =
                kept.filter(|_| input.has_event_time()).unwrap_or(i64::MIN);
        }
        run.watermarks = run.program.inputs.iter().map(|it| it.progress.watermarks).collect();
        if opened.state_bytes == 0 {
            run.pass_watermarks()?;
        }
        Ok(run)
    }

    fn input(&mut self, index: usize) -> Result<&mut Input> {
        let input = self.program.inputs.get_mut(index);
        input.ok_or_else(|| exec_datafusion_err!("the broker names an unknown input"))
    }

    fn restore(&mut self, mut restorer: Restorer) -> Result<()> {
        let mut cursor = None;
        loop {
            let (Restored { next }, part) =
                ask(self.broker, "restore", &frame::encode(&Restore { cursor }))?;
            restorer.read(&part, &mut self.program, &mut self.outbox)?;
            cursor = next;
            if cursor.is_none() {
                return restorer.finish();
            }
        }
    }

    /// Returns only when all inputs are bounded and have been read, or with an error.
    pub fn run(&mut self) -> Result<()> {
        self.send_rest(None, false)?;
        let mut wait_ms = 0;
        loop {
            let (partitions, bytes_max) = self.merge.wanted(&self.program.inputs);
            let needs = self.program.inputs.iter().map(Input::needs).collect();
            let request = Read { partitions, needs, wait_ms, bytes_max };
            let (fetched, records) = ask(self.broker, "read", &frame::encode(&request))?;
            self.receive(fetched, &records)?;
            drop(records);
            self.process()?;

            if self.program.inputs.iter().all(|input| input.progress.is_finished()) {
                return self.commit(true);
            }
            let has_backlog = self.merge.has_backlog(&self.program.inputs);
            wait_ms = if has_backlog { 0 } else { WAIT_MS };
            self.has_changed |= self.stall().is_some() != self.is_stalled;
            let has_results = !self.outbox.chunks.is_empty();
            if !self.merge.is_within_commit() && (self.is_due() || (has_results && !has_backlog)) {
                self.commit(false)?;
            }
        }
    }

    fn is_due(&self) -> bool {
        let period = if self.has_changed { COMMIT_EVERY } else { REPORT_EVERY };
        self.outbox.is_half_full() || self.committed_at.elapsed() >= period
    }

    fn stall(&self) -> Option<Stall> {
        alignment::stall(&self.program.inputs, |input| self.merge.is_blocked(input))
    }

    fn receive(&mut self, fetched: Fetched, records: &[u8]) -> Result<()> {
        for (index, input) in self.program.inputs.iter_mut().enumerate() {
            let own: Vec<_> = fetched.partitions.iter().filter(|it| it.input == index).collect();
            let missed = input.progress.describe(&own, fetched.now_ms);
            self.outbox.counts.missed += missed;
            self.has_changed |= missed > 0;
        }
        self.advance()?;
        self.merge.add(&mut self.program, fetched, records)
    }

    fn process(&mut self) -> Result<()> {
        while let Some(step) = self.merge.next(&mut self.program)? {
            // The results of an upstream query's commit stay in one commit, unless they do not fit.
            let commits = match step.continues_commit {
                true => self.outbox.fitting() < self.outbox.chunks.len(),
                false => self.is_due() || (step.begins_commit() && !self.outbox.chunks.is_empty()),
            };
            if commits {
                self.commit(false)?;
            }
            let first_ms = self.merge.first_arrival_ms(&step);
            self.oldest_ms = Some(self.oldest_ms.map_or(first_ms, |ms| ms.min(first_ms)));
            let Run { merge, program, checkpoints, outbox, watermarks, .. } = self;
            for piece in merge.pieces(&step, &program.inputs) {
                for (rows, after) in program.inputs[piece.input].read(&piece, outbox)? {
                    watermarks[piece.input] = after;
                    pass(program, Some((piece.input, &rows)), watermarks, checkpoints, outbox)?;
                }
            }
            self.merge.finish(&step);
            self.has_changed = true;
            self.advance()?;
        }
        self.program.inputs.iter_mut().for_each(|input| input.progress.catch_up());
        self.advance()
    }

    /// Passes on the watermarks that have moved without a record.
    fn advance(&mut self) -> Result<()> {
        let inputs = &mut self.program.inputs;
        alignment::update(inputs);
        let watermarks: Vec<_> = inputs.iter().map(|input| input.progress.watermarks).collect();
        if watermarks == self.watermarks {
            return Ok(());
        }
        self.watermarks = watermarks;
        self.pass_watermarks()
    }

    fn pass_watermarks(&mut self) -> Result<()> {
        pass(&mut self.program, None, &self.watermarks, &mut self.checkpoints, &mut self.outbox)
    }

    fn commit(&mut self, is_finished: bool) -> Result<()> {
        let (fitting, mut part) = (self.outbox.fitting(), Vec::new());
        let mut replaces_state = false;
        if let Some(checkpoints) = &mut self.checkpoints {
            let unsent = self.outbox.chunks.iter().skip(fitting);
            let sink = &mut |bytes: &[u8]| stage(self.broker, &mut part, bytes);
            replaces_state = checkpoints.write(&mut self.program, unsent, sink)?;
        }
        let limit = self.send(fitting, &part, replaces_state, is_finished)?;
        if let (Some(_), Some(checkpoints)) = (limit, &mut self.checkpoints) {
            let sink = &mut |bytes: &[u8]| stage(self.broker, &mut part, bytes);
            checkpoints.write_returned(self.outbox.chunks.range(..fitting), sink)?;
            self.send(0, &part, replaces_state, is_finished)?;
        }
        self.send_rest(limit, is_finished)?;
        (self.committed_at, self.has_changed) = (Instant::now(), false);
        Ok(())
    }

    /// Commits the results that are in the state because they did not fit into their own commit.
    /// `limit` is how many to try at once, after a commit had to shrink.
    fn send_rest(&mut self, mut limit: Option<usize>, is_finished: bool) -> Result<()> {
        while !self.outbox.chunks.is_empty() {
            let fitting = self.outbox.chunks.range(..self.outbox.fitting()).map(|it| it.records);
            let records = limit.unwrap_or(usize::MAX).min(fitting.sum());
            let chunks =
                self.outbox.split_after(records).map_err(|e| exec_datafusion_err!("{e}"))?;
            let mut part = Vec::new();
            let sink = &mut |bytes: &[u8]| stage(self.broker, &mut part, bytes);
            match limit {
                _ if self.checkpoints.is_none() => {}
                None => checkpoint::write_sent(chunks, sink)?,
                Some(_) => checkpoint::write_sent_records(records, sink)?,
            }
            limit = self.send(chunks, &part, false, is_finished)?.or(limit.map(|_| 2 * records));
        }
        Ok(())
    }

    /// Commits the first `count` chunks, or returns how many results to try instead.
    fn send(
        &mut self,
        count: usize,
        state: &[u8],
        replaces_state: bool,
        is_last: bool,
    ) -> Result<Option<usize>> {
        let chunks = self.outbox.chunks.range(..count);
        let results = chunks.clone().filter(|chunk| chunk.output.is_some());
        let written = results.map(|chunk| chunk.records as u64).sum();
        let unsent = self.outbox.chunks.range(count..).map(|chunk| chunk.records as u64).sum();
        let inputs = &self.program.inputs;
        let positions = inputs.iter().enumerate().flat_map(|(input, it)| {
            let partitions = it.progress.partitions.iter();
            partitions.map(move |(id, it)| Position {
                input,
                partition: id.clone(),
                offset: it.position,
            })
        });
        let watermarks =
            inputs.iter().map(|it| it.has_event_time().then_some(it.progress.watermarks.event));
        let finite = |time: Option<i64>| time.filter(|time| ![i64::MIN, i64::MAX].contains(time));
        let sections =
            chunks.clone().map(|it| Section { output: it.output, bytes: it.bytes.len() });
        let partitions = inputs.iter().flat_map(|it| it.progress.partitions.values());
        let complete = partitions.filter(|it| it.is_open()).map(|it| it.complete_ms()).min();
        let stall = self.stall();
        self.is_stalled = stall.is_some();
        let mut request = frame::encode(&Commit {
            positions: positions.collect(),
            sections: sections.collect(),
            replaces_state,
            counts: Counts { written, ..self.outbox.counts },
            watermark_ms: finite(watermarks.clone().flatten().min()),
            watermarks: watermarks.map(finite).collect(),
            memory_bytes: limits::memory_bytes(),
            is_finished: is_last && unsent == 0,
            unsent,
            can_shrink: count > 0,
            complete_ms: complete
                .flatten()
                .filter(|ms| *ms >= 0 && unsent == 0)
                .map(|ms| ms as u64),
            oldest_ms: self.oldest_ms,
            stall,
        });
        chunks.for_each(|chunk| request.extend_from_slice(&chunk.bytes));
        request.extend_from_slice(state);
        if let (Some(Shrink { results }), _) = ask(self.broker, "commit", &request)? {
            return Ok(Some(results.max(1)));
        }
        self.outbox.chunks.drain(..count);
        (self.outbox.counts, self.oldest_ms) = (Counts::default(), None);
        Ok(None)
    }
}

fn pass(
    program: &mut Program,
    arrived: Option<(usize, &Decoded)>,
    watermarks: &[Watermarks],
    checkpoints: &mut Option<Checkpoints>,
    outbox: &mut Outbox,
) -> Result<()> {
    // A journal without room records nothing.
    let mut unused = Checkpoints::default();
    program.graph.run(arrived, watermarks, checkpoints.as_mut().unwrap_or(&mut unused), outbox)
}

/// Adds `bytes` of the state to `part`, and sends each part that is full.
fn stage(broker: &mut dyn Requests, part: &mut Vec<u8>, mut bytes: &[u8]) -> Result<()> {
    while let Some((filling, rest)) = bytes.split_at_checked(PART_BYTES_MAX - part.len()) {
        broker.call("stage", &[&frame::encode(&()), &part[..], filling].concat())?;
        part.clear();
        bytes = rest;
    }
    part.extend_from_slice(bytes);
    Ok(())
}
