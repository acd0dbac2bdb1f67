//! When a failed delivery is tried again, and how fast an endpoint is served.

use std::num::NonZeroU32;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

const RETRIES_MAX: u32 = 100;

/// The longest time for all retries of a web hook together, in seconds.
const TOTAL_S_MAX: u32 = 3_600;

const CONTENT_TYPE: &str = "text/plain; charset=UTF-8";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
enum Backoff {
    Linear,
    Arithmetic,
    Geometric,
    Exponential,
}

/// Retries in four phases: at once, after the shortest delay, with growing delays, and after the
/// longest delay. Delays are in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct RetryPolicy {
    min_delay_target: u32,
    max_delay_target: u32,
    num_retries: u32,
    num_max_delay_retries: u32,
    num_no_delay_retries: u32,
    num_min_delay_retries: u32,
    backoff_function: Backoff,
}

impl Default for RetryPolicy {
    /// That of web hooks: three retries, 20 seconds apart.
    fn default() -> RetryPolicy {
        RetryPolicy::new([0, 0, 3, 0], 20, 20, Backoff::Linear)
    }
}

impl RetryPolicy {
    /// That of queues and Lambda functions: 23 days.
    pub const SERVICES: RetryPolicy =
        RetryPolicy::new([3, 2, 10, 100_000], 1, 20, Backoff::Exponential);

    /// That of e-mail: over six hours.
    pub const MAIL: RetryPolicy = RetryPolicy::new([0, 2, 10, 38], 10, 600, Backoff::Exponential);

    const fn new(phases: [u32; 4], min_s: u32, max_s: u32, backoff: Backoff) -> RetryPolicy {
        let [at_once, shortest, growing, longest] = phases;
        RetryPolicy {
            min_delay_target: min_s,
            max_delay_target: max_s,
            num_retries: at_once + shortest + growing + longest,
            num_max_delay_retries: longest,
            num_no_delay_retries: at_once,
            num_min_delay_retries: shortest,
            backoff_function: backoff,
        }
    }

    /// The delay before retry number `retry`, counted from 0; `None` where the policy ends.
    pub fn delay(&self, retry: u32) -> Option<Duration> {
        let (min, max) = (f64::from(self.min_delay_target), f64::from(self.max_delay_target));
        let growing = self.num_no_delay_retries + self.num_min_delay_retries
            ..self.num_retries - self.num_max_delay_retries;
        let seconds = match retry {
            _ if retry >= self.num_retries => return None,
            _ if retry < self.num_no_delay_retries => 0.0,
            _ if retry >= growing.end => max,
            _ if retry <= growing.start => min,
            _ => {
                // Amazon publishes no formulas. Each of these leads from `min` to `max`.
                let step = f64::from(retry - growing.start);
                let last = f64::from(growing.end - growing.start - 1);
                let between = |share: f64| min + (max - min) * share;
                match self.backoff_function {
                    Backoff::Linear => between(step / last),
                    Backoff::Arithmetic => between(step * (step + 1.0) / (last * (last + 1.0))),
                    Backoff::Geometric => min * (max / min).powf(step / last),
                    Backoff::Exponential => between((step.exp2() - 1.0) / (last.exp2() - 1.0)),
                }
            }
        };
        Some(Duration::from_millis((seconds * 1_000.0).round() as u64))
    }

    fn check(&self) -> Result<(), String> {
        let fixed =
            [self.num_no_delay_retries, self.num_min_delay_retries, self.num_max_delay_retries];
        if self.num_retries > RETRIES_MAX {
            return Err(format!("numRetries must be less than or equal to {RETRIES_MAX}"));
        }
        if fixed.into_iter().fold(0, u32::saturating_add) > self.num_retries {
            return Err("numRetries must be at least the sum of numNoDelayRetries, \
                        numMinDelayRetries and numMaxDelayRetries"
                .into());
        }
        if !(1..=self.max_delay_target).contains(&self.min_delay_target) {
            return Err("minDelayTarget must be between 1 and maxDelayTarget".into());
        }
        let total_s = (0..).map_while(|retry| self.delay(retry)).sum::<Duration>().as_secs();
        if total_s.max(self.max_delay_target.into()) > TOTAL_S_MAX.into() {
            return Err(format!("the delays must not add up to more than {TOTAL_S_MAX} seconds"));
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Throttle {
    max_receives_per_second: Option<NonZeroU32>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RequestPolicy {
    header_content_type: Option<String>,
}

/// The `DeliveryPolicy` of a topic or of a subscription. It applies to web hooks.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct DeliveryPolicy {
    #[serde(alias = "defaultHealthyRetryPolicy")]
    healthy_retry_policy: Option<RetryPolicy>,
    #[serde(alias = "defaultThrottlePolicy")]
    throttle_policy: Option<Throttle>,
    #[serde(alias = "defaultRequestPolicy")]
    request_policy: Option<RequestPolicy>,
    disable_subscription_overrides: bool,
    // SNS stores and shows these two, and does not act on them.
    #[serde(alias = "defaultSicklyRetryPolicy")]
    sickly_retry_policy: Option<RetryPolicy>,
    guaranteed: bool,
}

impl DeliveryPolicy {
    /// Parses a subscription's policy.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn of_subscription(text: &str) -> Result<DeliveryPolicy, String> {
        DeliveryPolicy::read(Value::Object(object(text)?))
    }

    /// Parses a topic's policy.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn of_topic(text: &str) -> Result<DeliveryPolicy, String> {
        let mut protocols = object(text)?;
        let http = protocols.remove("http");
        match protocols.keys().next() {
            Some(other) => Err(format!("unknown field `{other}`, expected `http`")),
            None => http.map_or_else(|| Ok(DeliveryPolicy::default()), DeliveryPolicy::read),
        }
    }

    fn read(value: Value) -> Result<DeliveryPolicy, String> {
        let policy: DeliveryPolicy = serde_json::from_value(value).map_err(|e| e.to_string())?;
        policy.retries().check()?;
        let kind = policy.content_type();
        let is_printable = kind.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        if !is_printable || !kind.contains('/') || kind.len() > 128 {
            return Err("headerContentType must be a media type, like application/json".into());
        }
        Ok(policy)
    }

    /// What holds for a subscription with this policy under its topic's.
    #[must_use]
    pub fn under(&self, topic: &DeliveryPolicy) -> DeliveryPolicy {
        let own = if topic.disable_subscription_overrides { topic } else { self };
        DeliveryPolicy {
            healthy_retry_policy: own.healthy_retry_policy.or(topic.healthy_retry_policy),
            throttle_policy: own.throttle_policy.or(topic.throttle_policy),
            request_policy: own.request_policy.as_ref().or(topic.request_policy.as_ref()).cloned(),
            ..*own
        }
    }

    /// When deliveries are tried again.
    pub fn retries(&self) -> RetryPolicy {
        self.healthy_retry_policy.unwrap_or_default()
    }

    /// Deliveries a second at the most.
    pub fn rate_max(&self) -> Option<NonZeroU32> {
        self.throttle_policy?.max_receives_per_second
    }

    /// The `Content-Type` of notifications.
    pub fn content_type(&self) -> &str {
        let request = self.request_policy.as_ref();
        request.and_then(|request| request.header_content_type.as_deref()).unwrap_or(CONTENT_TYPE)
    }

    /// A topic's `DeliveryPolicy` as SNS returns it; `None` if it sets nothing.
    pub fn normalized_for_topic(text: &str) -> Option<String> {
        let Value::Object(mut http) = object(text).ok()?.remove("http")? else { return None };
        http.entry("disableSubscriptionOverrides").or_insert(false.into());
        Some(json!({ "http": http }).to_string())
    }

    /// A subscription's `DeliveryPolicy` as SNS returns it, with all of its parts.
    pub fn normalized_for_subscription(text: &str) -> Option<String> {
        let mut policy = object(text).ok()?;
        for part in ["healthyRetryPolicy", "sicklyRetryPolicy", "throttlePolicy", "requestPolicy"] {
            policy.entry(part).or_insert(Value::Null);
        }
        policy.entry("guaranteed").or_insert(false.into());
        Some(Value::Object(policy).to_string())
    }

    /// The `EffectiveDeliveryPolicy` of a subscription.
    pub fn shown_for_subscription(&self) -> String {
        let policy = json!({
            "healthyRetryPolicy": self.retries(),
            "sicklyRetryPolicy": self.sickly_retry_policy,
            "throttlePolicy": self.throttle_policy,
            "requestPolicy": { "headerContentType": self.content_type() },
            "guaranteed": self.guaranteed,
        });
        policy.to_string()
    }

    /// The `EffectiveDeliveryPolicy` of a topic.
    pub fn shown_for_topic(&self) -> String {
        let mut http = json!({
            "defaultHealthyRetryPolicy": self.retries(),
            "disableSubscriptionOverrides": self.disable_subscription_overrides,
            "defaultRequestPolicy": { "headerContentType": self.content_type() },
        });
        if let Some(throttle) = self.throttle_policy {
            http["defaultThrottlePolicy"] = json!(throttle);
        }
        json!({ "http": http }).to_string()
    }
}

/// A JSON object without its null members: SNS writes null for what is not set.
fn object(text: &str) -> Result<Map<String, Value>, String> {
    fn drop_nulls(object: &mut Map<String, Value>) {
        object.retain(|_, value| !value.is_null());
        object.values_mut().filter_map(Value::as_object_mut).for_each(drop_nulls);
    }
    let mut object =
        serde_json::from_str(text).map_err(|e| format!("failed to parse JSON. {e}"))?;
    drop_nulls(&mut object);
    Ok(object)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    fn delays(policy: &RetryPolicy) -> Vec<u64> {
        (0..).map_while(|retry| policy.delay(retry)).map(|delay| delay.as_secs()).collect()
    }

    #[test]
    fn retries_pass_through_four_phases() {
        assert_eq!(delays(&RetryPolicy::default()), [20, 20, 20]);
        for (backoff, [second, third]) in [
            (Backoff::Linear, [22, 43]),
            (Backoff::Arithmetic, [11, 32]),
            (Backoff::Geometric, [4, 16]),
            (Backoff::Exponential, [10, 28]),
        ] {
            let policy = RetryPolicy::new([2, 1, 4, 1], 1, 64, backoff);
            assert_eq!(delays(&policy), [0, 0, 1, 1, second, third, 64, 64], "{backoff:?}");
        }
    }

    #[test]
    fn a_topic_fills_in_or_overrides() {
        let own = r#"{"healthyRetryPolicy":{"numRetries":1,"backoffFunction":null}}"#;
        let own = DeliveryPolicy::of_subscription(own).expect("valid");
        for (overrides, retries) in [(false, 1), (true, 3)] {
            let topic = json!({ "http": {
                "defaultThrottlePolicy": { "maxReceivesPerSecond": 5 },
                "disableSubscriptionOverrides": overrides,
            }});
            let policy = own.under(&DeliveryPolicy::of_topic(&topic.to_string()).expect("valid"));
            assert_eq!(policy.retries().num_retries, retries);
            assert_eq!(policy.rate_max(), NonZeroU32::new(5));
        }
    }

    #[test]
    fn wrong_policies_are_refused() {
        for (text, why) in [
            (r#"{"healthyRetryPolicy":{"numRetries":101}}"#, "equal to 100"),
            (r#"{"healthyRetryPolicy":{"numNoDelayRetries":4294967295}}"#, "at least the sum"),
            (r#"{"healthyRetryPolicy":{"minDelayTarget":21}}"#, "between 1 and"),
            (r#"{"healthyRetryPolicy":{"maxDelayTarget":3000}}"#, "3600 seconds"),
            (r#"{"healthyRetryPolicy":{"retries":1}}"#, "unknown field `retries`"),
            (r#"{"throttlePolicy":{"maxReceivesPerSecond":0}}"#, "nonzero"),
            (r#"{"requestPolicy":{"headerContentType":"a/b\r\nHost: c"}}"#, "media type"),
        ] {
            let error = DeliveryPolicy::of_subscription(text).expect_err(text);
            assert!(error.contains(why), "{error}");
        }
    }

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(1), ..Config::default() })]

        #[test]
        fn delays_never_shrink(
            phases in [0..9_u32, 0..9, 0..70, 0..9],
            (min_s, more_s) in (1..9_u32, 0..25_u32),
            backoff in "linear|arithmetic|geometric|exponential",
        ) {
            let mut retries = json!(RetryPolicy::new(phases, min_s, min_s + more_s, Backoff::Linear));
            retries["backoffFunction"] = backoff.into();
            let text = json!({ "healthyRetryPolicy": retries }).to_string();
            let delays = delays(&DeliveryPolicy::of_subscription(&text).expect("valid").retries());
            prop_assert!(delays.is_sorted());
            prop_assert_eq!(delays.len() as u32, phases.iter().sum::<u32>());
        }
    }
}
