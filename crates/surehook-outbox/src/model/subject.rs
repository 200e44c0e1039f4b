//! The subject of a payload, which determines whether a newer event supersedes it. Pure.

/// The subject of a payload, or `None` if no event can supersede it.
///
/// For a push it is the ref, using the exact name if that is not UTF-8. For an alert it is the `dedup_key`, so that a
/// `trigger` is not replayed after its `resolve`.
pub fn subject_of(payload: &[u8]) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Push {
        r#ref: Option<String>,
        ref_base64: Option<String>,
        dedup_key: Option<String>,
    }
    let push: Push = serde_json::from_slice(payload).ok()?;
    let alert = push.dedup_key.map(|key| format!("alert {key}"));
    push.ref_base64.map(|exact| format!("base64:{exact}")).or(push.r#ref).or(alert)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_subject_of_a_push_names_its_ref() {
        assert_eq!(subject_of(br#"{"ref":"refs/heads/main","after":"1"}"#).as_deref(), Some("refs/heads/main"));
        assert_eq!(subject_of(br#"{"ref":"caf\ufffd","ref_base64":"Y2Fm6Q=="}"#).as_deref(), Some("base64:Y2Fm6Q=="));
        assert_eq!(subject_of(br#"{"answer":42}"#), None);
        assert_eq!(subject_of(b"\xff\xfe"), None);
    }
}
