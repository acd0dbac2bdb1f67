//! Delivery policies of SNS: the retries of one that is accepted end within an hour.

#![no_main]

use std::time::Duration;

use isthmus_notify::DeliveryPolicy;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let parsed = [DeliveryPolicy::of_subscription(text), DeliveryPolicy::of_topic(text)];
    for policy in parsed.into_iter().flatten() {
        let total: Duration = (0..).map_while(|retry| policy.retries().delay(retry)).sum();
        assert!(total.as_secs() <= 3_600);
    }
});
