//! Refuses a list that was entered as one event type, and that would therefore select nothing.

/// Whether the text has a comma outside any brackets.
pub fn is_list(event_type: &str) -> bool {
    let mut depth = 0_usize;
    for character in event_type.chars() {
        match character {
            '{' | '[' | '(' => depth += 1,
            '}' | ']' | ')' => depth = depth.saturating_sub(1),
            ',' if depth == 0 => return true,
            _ => {}
        }
    }
    false
}

/// Validates the `entered` types that are not `stored` yet, and returns the problem.
pub(crate) fn check_new(entered: &[String], stored: &[String]) -> Result<(), String> {
    match entered.iter().find(|name| is_list(name) && !stored.contains(name)) {
        Some(name) => Err(format!("{name:?} is not a list; give each type separately, or write [,] for a comma")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_comma_outside_brackets_makes_a_list() {
        for text in ["a,b", "a, b", "a,", "order.{paid,sent},invoice.*", "v[12],b", "a},b"] {
            assert!(is_list(text), "{text}");
        }
        for text in ["order.paid", "order.{paid,sent}", "Shop.Paid[,] Shop", "{a[0-9],b}", "moved(x,y)"] {
            assert!(!is_list(text), "{text}");
        }
    }
}
