//! The headers of a signed webhook. The input is header lines, an empty line and the body.
//!
//! A fuzzer cannot guess an HMAC, so `$X` and `$V` in the headers expand to the request's two correct signatures.

use gix::bstr::ByteSlice as _;
use surehook_webhook::envelope::{self, WEBHOOK_ID, WEBHOOK_SIGNATURE, WEBHOOK_TIMESTAMP, X_SIGNATURE, X_WEBHOOK_ID};
use surehook_webhook::receiver::TOLERANCE_S;
use surehook_webhook::signature::{standard_signature, x_signature};
use surehook_webhook::{Secret, Secrets, Verified, Verifier};
use uuid::Uuid;

use crate::input::choose;

const NOW_S: i64 = 1_700_000_000;

pub fn check(input: &[u8]) {
    let (secret, other) = (Secret::generate([1; 32]), Secret::generate([2; 32]));
    let (template, body) = input.split_once_str("\n\n").unwrap_or((input, b""));
    let head = sign(template, body, &secret);

    let rotating = Secrets { primary: other.clone(), next: Some(secret.clone()) };
    let accept_untimed = choose(input, 2) == 0;
    let verify = |secrets, body: &[u8]| {
        Verifier::new(secrets).accept_untimed(accept_untimed).verify(headers(&head), body, NOW_S)
    };
    if let Ok(verified) = verify(rotating.clone(), body) {
        assert!(accept_untimed || verified.timestamp_s.is_some(), "a request without a timestamp verifies");
        check_accepted(&head, body, &secret, &verified);
        assert!(verify(rotating, &flip_bit(body)).is_err(), "a changed body verifies");
        assert!(verify(other.into(), body).is_err(), "another secret verifies");
    }

    if let Some(secret) = body.to_str().ok().and_then(|text| Secret::parse(text.trim_end_matches('\n')).ok()) {
        delivery_round_trips(secret.into(), input);
    }
}

/// An accepted request has each header exactly once, exactly as a sender writes it.
fn check_accepted(head: &[u8], body: &[u8], secret: &Secret, verified: &Verified) {
    let id = &verified.webhook_id;
    assert!(!id.is_empty() && !id.contains('.'), "the signed text is ambiguous");
    assert_eq!(values(head, X_WEBHOOK_ID), [id.as_bytes()]);
    assert_eq!(values(head, X_SIGNATURE), [x_signature(secret, body).as_bytes()]);

    let Some(timestamp_s) = verified.timestamp_s else {
        assert!([WEBHOOK_ID, WEBHOOK_TIMESTAMP, WEBHOOK_SIGNATURE].iter().all(|name| values(head, name).is_empty()));
        return;
    };
    assert!(timestamp_s.abs_diff(NOW_S) <= u64::from(TOLERANCE_S));
    assert_eq!(values(head, WEBHOOK_ID), [id.as_bytes()]);
    assert_eq!(values(head, WEBHOOK_TIMESTAMP), [timestamp_s.to_string().as_bytes()]);
    let [entries] = values(head, WEBHOOK_SIGNATURE)[..] else { panic!("expected one {WEBHOOK_SIGNATURE}") };
    let expected = standard_signature(secret, id, timestamp_s, body);
    assert!(entries.split_str(" ").any(|entry| entry == expected.as_bytes()));
}

fn delivery_round_trips(secrets: Secrets, body: &[u8]) {
    let sent = envelope::headers(Uuid::nil(), NOW_S, body, &secrets);
    let received = sent.iter().map(|(name, value)| (*name, value.as_bytes()));
    Verifier::new(secrets).verify(received, body, NOW_S).expect("a genuine delivery verifies");
}

fn sign(template: &[u8], body: &[u8], secret: &Secret) -> Vec<u8> {
    let text = |name| values(template, name).first().and_then(|value| value.to_str().ok()).unwrap_or_default();
    let standard = standard_signature(secret, text(WEBHOOK_ID), text(WEBHOOK_TIMESTAMP).parse().unwrap_or(NOW_S), body);
    template.replace("$X", x_signature(secret, body)).replace("$V", standard)
}

fn headers(head: &[u8]) -> impl Iterator<Item = (&str, &[u8])> {
    let fields = head.lines().filter_map(|line| line.split_once_str(": "));
    fields.filter_map(|(name, value)| Some((name.to_str().ok()?, value)))
}

fn values<'a>(head: &'a [u8], wanted: &str) -> Vec<&'a [u8]> {
    headers(head).filter(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value).collect()
}

fn flip_bit(body: &[u8]) -> Vec<u8> {
    let mut changed = if body.is_empty() { vec![0] } else { body.to_vec() };
    let bit = choose(body, changed.len() * 8);
    changed[bit / 8] ^= 1 << (bit % 8);
    changed
}
