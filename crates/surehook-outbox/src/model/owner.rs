//! The owner of an endpoint: the name that an application gives to one of its customers.

/// The longest name of an owner, in characters.
const OWNER_CHARS_MAX: usize = 255;

/// Validates the name of an owner, and returns the problem. Names are compared exactly, so none is normalized.
///
/// An empty name is an error. If it meant "no owner", a bug in an application would give a customer's endpoint the
/// privileges of an operator's.
pub fn check_owner(name: &str) -> Result<(), String> {
    if name.is_empty() {
        return Err("it is empty".into());
    }
    if name.chars().count() > OWNER_CHARS_MAX || name.contains(char::is_control) {
        return Err(format!("it must be one line of at most {OWNER_CHARS_MAX} characters"));
    }
    if name.trim() != name {
        return Err("it starts or ends with a space".into());
    }
    Ok(())
}
