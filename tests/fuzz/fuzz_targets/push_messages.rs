//! Payloads, attributes, device tokens, credentials and phone numbers of SMS and mobile push.

#![no_main]

use isthmus_notify::push::{Content, Credentials, Login, Platform, Push};
use isthmus_notify::sms::{PhoneNumber, Sms};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &str| {
    let mut parts = input.split('\0');
    let [text, option, value] = std::array::from_fn(|_| parts.next().unwrap_or_default());
    for platform in ["ADM", "APNS", "GCM"].into_iter().filter_map(Platform::from_name) {
        let name = format!("AWS.SNS.MOBILE.{}.{option}", platform.name());
        let attribute = (!option.is_empty()).then_some((&*name, value));
        for content in [Content::Text(text), Content::Payload(text)] {
            if let Ok(push) = Push::new(platform, content, attribute)
                && let Ok(lifetime) = push.lifetime(1, 2, false)
            {
                assert!(push.to_json("token", lifetime)["text"].is_string());
            }
        }
        if let Ok(token) = platform.device_token(text) {
            assert_eq!(platform.device_token(&token), Ok(token));
        }
        let credentials =
            Credentials { principal: option, credential: text, team_id: value, bundle_id: value };
        drop(Login::parse(platform, credentials));
    }
    if let Some(number) = PhoneNumber::parse(text) {
        assert!(!number.to_string().contains(number.reveal()));
        let name = format!("AWS.SNS.SMS.{option}");
        drop(Sms::new(String::new(), number, input.to_owned(), [(&*name, value)]));
    }
});
