//! Schedules: no cron expression breaks the parser, and an accepted one always moves forward.

#![no_main]

use isthmus_model::jobs::JobId;
use isthmus_model::{CronZone, Schedule, Time, Value};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (u32, i32, &str)| {
    let (seconds, repeat, text) = input;
    JobId::parse(text);
    let mut schedule = Schedule::default();
    schedule.set("AMQ_SCHEDULED_REPEAT", &Value::Int(repeat.into())).ok();
    schedule.set("AMQ_SCHEDULED_CRON", &Value::String(text.to_owned())).ok();
    if schedule.check().is_ok() {
        let zone = CronZone::default();
        let first = schedule.first_due(Time::from_millis(u64::from(seconds) * 1000), zone);
        assert!(schedule.next_due(1, first, first, zone).is_none_or(|next| next > first));
    }
});
