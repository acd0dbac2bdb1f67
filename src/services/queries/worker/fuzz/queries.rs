//! A script, then the bodies of its records, all separated by NUL.

#![no_main]

#[path = "../tests/queries/broker.rs"]
mod broker;

use datafusion_common::{Result, exec_err};
use isthmus_query_protocol::JobKind;
use isthmus_sql::job::{Requests, execute};

/// Ends a query whose inputs are not bounded.
struct Limited(broker::Broker, u32);

impl Requests for Limited {
    fn call(&mut self, name: &str, request: &[u8]) -> Result<Vec<u8>> {
        self.1 += 1;
        if self.1 > 20 { exec_err!("enough") } else { self.0.call(name, request) }
    }
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut parts = input.split(|byte| *byte == 0);
    let sql = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let broker = broker::Broker::new(vec![("a", parts.map(Vec::from).collect())], 3);
    let _ = execute(&sql, JobKind::Query, &mut Limited(broker, 0));
});
