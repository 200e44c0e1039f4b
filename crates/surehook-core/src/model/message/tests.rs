//! The spelling of messages in each interface.

use serde_json::json;

use super::*;
use crate::message;

fn spellings(message: impl Into<Message>) -> [String; 3] {
    let message = message.into();
    [Interface::CommandLine, Interface::Manifest, Interface::Dashboard].map(|interface| message.spell(interface))
}

#[test]
fn each_interface_spells_a_setting_in_its_own_way() {
    assert_eq!(spellings(Setting::AllowedRanges), ["--allow-range", "allowed_ranges", "“Allowed ranges”"]);
    assert_eq!(spellings(Part::Heading(Setting::MaxAgeS)), ["max_age_s", "max_age_s", "Retry period in seconds"]);
    assert_eq!(
        spellings(Part::Enabled(Setting::AllowPrivate)),
        ["--allow-private", "allow_private = true", "“Allow private addresses”"]
    );
    assert_eq!(
        spellings(Part::Value(Setting::Format, "slack".into())),
        ["--format slack", "format = \"slack\"", "slack in “Payload format”"]
    );
    assert_eq!(
        spellings(Part::List(Setting::Tags, vec![r"v\d".into(), "!v1".into()])),
        [r"--tag 'v\d' --tag '!v1'", r#"tags = ["v\\d", "!v1"]"#, r"'v\d' and '!v1' in “Tags”"]
    );
}

#[test]
fn advice_for_the_command_line_is_replaced_elsewhere() {
    let message = message![Message::command_line_only("Failed. "), Message::either("Pass --x", Setting::Url), "."];
    assert_eq!(spellings(message), ["Failed. Pass --x.", "url.", "“URL”."]);
}

#[test]
fn the_dashboard_leaves_out_a_raw_response() {
    let message = message!["Refused", Part::Evidence("GET /: HTTP 401".into()), "."];
    assert_eq!(spellings(message), ["Refused (GET /: HTTP 401).", "Refused (GET /: HTTP 401).", "Refused."]);
}

#[test]
fn text_that_looks_like_a_flag_is_unchanged() {
    assert_eq!(spellings("a--allow-private"), ["a--allow-private"; 3]);
}

#[test]
fn a_message_keeps_the_setting_of_its_cause() {
    let cause = Message::from("it was rejected").about(Setting::Token);
    assert_eq!(message!["Cannot use ", Setting::Url, ": ", cause].setting(), Some(Setting::Token));
}

#[test]
fn a_warning_is_a_string_in_json() {
    let warning = Warning { code: WarningCode::DroppedEntry, message: message!["See ", Setting::Excludes] };
    assert_eq!(json!(warning), "See --exclude");
    assert_eq!(serde_json::from_value::<Warning>(json!(warning)).unwrap().to_string(), "See --exclude");
}
