//! The word that people read for each state. JSON, metrics and the database keep their own values, such as `published`.

use surehook_outbox::store::operate::{DeadLetterState, DeliveryStatus};

const DELIVERED: &str = "delivered";
/// The word for a delivery that is no longer retried.
pub const DEAD_LETTER: &str = "dead letter";
/// The word for an update that has no result, and may need none.
pub const UNCONFIRMED: &str = "unconfirmed";

/// A state whose word in text and pages can differ from its value in JSON.
pub trait StateWord {
    /// The word for people, in lower case. Filters accept it as well as the value.
    fn word(&self) -> &'static str;
}

impl StateWord for DeliveryStatus {
    fn word(&self) -> &'static str {
        match self {
            Self::Published => DELIVERED,
            Self::Failed => DEAD_LETTER,
            Self::Pending | Self::Skipped | Self::Cancelled => self.as_str(),
        }
    }
}

impl StateWord for DeadLetterState {
    fn word(&self) -> &'static str {
        match self {
            Self::Dead => DEAD_LETTER,
            Self::Delivered => DELIVERED,
            Self::Replaying | Self::Replaced | Self::Dismissed => self.as_str(),
        }
    }
}

/// The word for a delivery status that is held as text. A status from a newer version is returned unchanged.
pub fn delivery_word(status: &str) -> &str {
    DeliveryStatus::from_word(status).map_or(status, |status| status.word())
}

#[cfg(test)]
mod tests {
    use serde::Serialize;
    use serde::de::DeserializeOwned;
    use serde_json::{from_value, json};

    use super::*;

    /// Returns the words, after checking that a filter accepts each of them and that JSON keeps its value.
    fn words<State: StateWord + Serialize + DeserializeOwned>(values: &[&str]) -> Vec<&'static str> {
        let word_of = |value: &&str| {
            let word = from_value::<State>(json!(value)).unwrap().word();
            for typed in [word.to_owned(), word.replace(' ', "-"), word.replace(' ', "_")] {
                assert_eq!(json!(from_value::<State>(json!(typed)).unwrap()), json!(value));
            }
            word
        };
        values.iter().map(word_of).collect()
    }

    #[test]
    fn each_state_has_one_word_that_filters_accept() {
        let deliveries = words::<DeliveryStatus>(DeliveryStatus::WORDS);
        assert_eq!(deliveries, ["pending", "delivered", "dead letter", "skipped", "cancelled"]);
        let dead_letters = words::<DeadLetterState>(DeadLetterState::WORDS);
        assert_eq!(dead_letters, ["dead letter", "replaying", "delivered", "replaced", "dismissed"]);
        assert_eq!(delivery_word("published"), "delivered");
        assert_eq!(delivery_word("from_a_newer_version"), "from_a_newer_version");
    }
}
