//! A broker in memory, whose streams have one partition and whose commits can fail.

use datafusion_common::{Result, exec_err};
use isthmus_query_protocol::frame::{self, Record};
use isthmus_query_protocol::{
    Commit, Counts, Endpoint, Fetched, Opened, PART_BYTES_MAX, Partition, Plan, Position,
    RESULTS_MAX, Read, Restore, Restored, Shrink, Stall,
};
use isthmus_sql::job::Requests;

/// When every record arrives: in 2033.
const NOW_MS: u64 = 2_000_000_000_000;

#[derive(Default)]
pub struct Broker {
    pub streams: Vec<(&'static str, Vec<Vec<u8>>)>,
    /// The most records of a stream in one read.
    pub read_max: usize,
    /// A job ends at its commit with this number, which is stored for every second job.
    pub failing_commit: Option<usize>,
    /// The most results in one commit.
    pub room: Option<usize>,
    pub results: Vec<(Option<usize>, String)>,
    /// The column types of all outputs.
    pub types: Vec<String>,
    pub counts: Counts,
    /// Of the last commit.
    pub stall: Option<Stall>,
    pub complete_ms: u64,
    pub memory_limit_bytes: Option<u64>,
    pub positions: Vec<Position>,
    pub state: Vec<u8>,
    pub has_legacy_state: bool,
    pub state_bytes_written: usize,
    pub jobs: usize,
    pub is_finished: bool,
    inputs: Vec<usize>,
    staged: Vec<u8>,
    commits: usize,
}

impl Broker {
    pub fn new(streams: Vec<(&'static str, Vec<Vec<u8>>)>, read_max: usize) -> Broker {
        Broker { streams, read_max, ..Broker::default() }
    }

    fn open(&mut self, plan: &Plan) -> Vec<u8> {
        let stream = |source: &Endpoint| {
            let is_it = |name: &str| *source == Endpoint::Stream { name: name.into() };
            self.streams.iter().position(|(name, _)| is_it(name)).unwrap_or(0)
        };
        let columns = plan.outputs.iter().flat_map(|output| &output.columns);
        self.types = columns.map(|column| column.kind.clone()).collect();
        self.inputs = plan.inputs.iter().map(|input| stream(&input.source)).collect();
        (self.staged, self.commits, self.jobs) = (Vec::new(), 0, self.jobs + 1);
        let (positions, state_bytes) = (self.positions.clone(), self.state.len() as u64);
        let Broker { memory_limit_bytes, has_legacy_state, .. } = *self;
        let watermarks = Vec::new();
        frame::encode(&Opened {
            positions,
            state_bytes,
            has_legacy_state,
            watermarks,
            memory_limit_bytes,
        })
    }

    fn restore(&self, request: &Restore) -> Vec<u8> {
        let first = request.cursor.unwrap_or(0) as usize;
        let end = self.state.len().min(first + 5_000);
        let next = (end < self.state.len()).then_some(end as u64);
        [&frame::encode(&Restored { next }), &self.state[first..end]].concat()
    }

    fn read(&self, request: &Read) -> Vec<u8> {
        let (mut partitions, mut tail) = (Vec::new(), Vec::new());
        for (input, stream) in self.inputs.iter().enumerate() {
            let (name, bodies) = &self.streams[*stream];
            let wanted = request.partitions.iter().find(|it| it.position.input == input);
            let first = wanted.map_or(0, |wanted| wanted.position.offset);
            let most = if wanted.is_some_and(|it| it.is_paused) { 0 } else { self.read_max };
            let read = bodies.iter().skip(first as usize).take(most);
            let (count, end) = (read.len() as u64, bodies.len() as u64);
            read.for_each(|body| Record { time_ms: NOW_MS, key: "key", body }.write(&mut tail));
            let (id, name) = (name.to_string(), name.to_string());
            partitions.push(Partition {
                input,
                id,
                name,
                first,
                count,
                end,
                ..Partition::default()
            });
        }
        [frame::encode(&Fetched { partitions, now_ms: NOW_MS }), tail].concat()
    }

    fn commit(&mut self, commit: Commit, mut tail: &[u8]) {
        let before = self.results.len();
        for section in commit.sections {
            let mut records;
            (records, tail) = tail.split_at(section.bytes);
            while !records.is_empty() {
                let body = Record::read(&mut records).expect("a record").body;
                self.results.push((section.output, String::from_utf8_lossy(body).into()));
            }
        }
        assert!(self.results.len() - before <= RESULTS_MAX && tail.len() <= PART_BYTES_MAX);
        if commit.replaces_state {
            (self.state, self.has_legacy_state) = (Vec::new(), false);
        }
        self.state_bytes_written += self.staged.len() + tail.len();
        self.state.append(&mut self.staged);
        self.state.extend(tail);
        (self.positions, self.is_finished) = (commit.positions, commit.is_finished);
        self.stall = commit.stall;
        self.complete_ms = self.complete_ms.max(commit.complete_ms.unwrap_or(0));
        self.counts.add(&commit.counts);
    }
}

impl Requests for Broker {
    fn call(&mut self, name: &str, request: &[u8]) -> Result<Vec<u8>> {
        fn decode<T: serde::de::DeserializeOwned>(request: &[u8]) -> (T, &[u8]) {
            frame::decode(request).expect("a frame")
        }
        match name {
            "open" => return Ok(self.open(&decode(request).0)),
            "restore" => return Ok(self.restore(&decode(request).0)),
            "read" => return Ok(self.read(&decode(request).0)),
            "stage" => self.staged.extend(decode::<()>(request).1),
            _ => {
                let written = decode::<Commit>(request).0.counts.written as usize;
                if let Some(results) = self.room.filter(|room| written > *room) {
                    return Ok(frame::encode(&Shrink { results }));
                }
                self.commits += 1;
                let fails = self.failing_commit == Some(self.commits);
                if !fails || self.jobs.is_multiple_of(2) {
                    let (commit, tail) = decode(request);
                    self.commit(commit, tail);
                }
                if fails {
                    return exec_err!("killed");
                }
            }
        }
        Ok(frame::encode(&()))
    }
}
