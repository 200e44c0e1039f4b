//! Checks that the code above `Dialect` does not decide by the kind of a forge. It asks the kind's `Profile` instead.

use std::collections::BTreeSet;

use surehook_core::model::forges::ForgeKind;

use super::source::Source;
use super::{PRODUCT, assert_none, is_within};

/// The module that defines the enum. Its submodules are not exempt.
const DEFINITION: &str = "surehook_core::model::forges";

/// The other modules that may name a kind, with their submodules.
const ALLOWED: &[&str] = &[
    // The dialects, and the choice between them.
    "surehook_forge::kinds",
    "surehook_forge::gitea",
    "surehook_forge::github",
    "surehook_forge::gitlab",
    // The free allowance of each service. It is below `Dialect`, with the simulation that tests it.
    "surehook_core::model::forges::budget",
    // The dialects of Actions. A repository's runs decide which one applies, and its connection does not.
    "surehook_core::model::builds::facts::triggers",
    "surehook_core::model::builds::usual::actions",
    // Payload formats, which have the names of the forges that they imitate.
    "surehook_capture::payload::formats",
    "surehook_app::manifest::references",
    "surehook_web::dashboard::pages::endpoints::form",
];

#[test]
fn only_a_dialect_knows_its_kind_of_forge() {
    let all = Vec::from_iter(PRODUCT.iter().flat_map(|(name, _)| mentions(&Source::read(name))));
    for allowed in ALLOWED {
        assert!(all.iter().any(|(module, _)| is_within(module, allowed)), "{allowed} no longer needs its exception");
    }
    let forbidden = all
        .iter()
        .filter(|(module, _)| module != DEFINITION && !ALLOWED.iter().any(|allowed| is_within(module, allowed)));
    assert_none(
        forbidden.map(|(module, text)| format!("{module} names {text}; ask surehook_forge::Profile")).collect(),
    );
}

#[test]
fn each_way_to_name_a_kind_is_detected() {
    for (text, is_detected) in [
        ("fn f() { kind == ForgeKind::Github }", true),
        ("use surehook_core::model::forges::ForgeKind::{Gitea as Forgejo};", true),
        ("use ForgeKind as Kind; fn f() { Kind::Gitlab }", true),
        ("use ForgeKind::*;", true),
        (r#"fn f() { kind.as_str() == "gitea" }"#, true),
        (r#"const SQL: &str = "SELECT 1 FROM forges WHERE kind <> 'gitlab'";"#, true),
        (r#"fn f() { ForgeKind::ALL; "Leave empty for github.com." }"#, false),
        ("mod tests { use ForgeKind::Github; }", false),
    ] {
        let mut source = Source::default();
        source.add("surehook_app::forges", text);
        assert_eq!(!mentions(&source).is_empty(), is_detected, "{text}");
    }
}

/// Each module outside the tests that names a kind, with the path or the name.
fn mentions(source: &Source) -> BTreeSet<(String, String)> {
    let mut found = BTreeSet::new();
    for kind in ForgeKind::ALL {
        let variant = format!("{kind:?}");
        for reference in &source.references {
            if let [.., parent, last] = &reference.target[..]
                && (*last == variant || (parent == "ForgeKind" && last == "*"))
            {
                found.insert((reference.module.join("::"), reference.target.join("::")));
            }
        }
        for (module, text) in &source.strings {
            if *text == format!("\"{kind}\"") || text.contains(&format!("'{kind}'")) {
                found.insert((module.clone(), kind.to_string()));
            }
        }
    }
    found.retain(|(module, _)| !module.split("::").any(|name| name == "tests"));
    found
}
