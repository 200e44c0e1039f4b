//! Compiles each item that the README names outside its example, under the path that the README gives it, and checks that
//! rustdoc shows it.
#![expect(dead_code, unused_imports, reason = "the compiler is the check")]

use std::path::Path;

use surehook_outbox::admin::jobs;
use surehook_outbox::store::{endpoints, operate};
use surehook_outbox::{
    Error, Outbox, OutboxBuilder, Pooler, Rendering, Subscriber, Worker, WorkerBuilder, WorkerHandle, WorkerSettings,
    enqueue,
};

async fn further_api(builder: OutboxBuilder, pooler: Pooler, handler: impl Subscriber) -> Result<(), Error> {
    let outbox: Outbox = builder.pooler(pooler).connect().await?;
    outbox.subscriber("cache").allow_private(true).save().await?;
    let worker: WorkerBuilder = outbox.worker().handler("cache", handler).retention_days(7).without_retention();
    let handle: WorkerHandle = worker.start().await?;
    let _ = (handle.problems(), outbox.pending().await?, outbox.database());
    Ok(())
}

#[test]
fn no_name_in_the_readme_is_hidden() {
    assert!(is_hidden("WorkerParts") && is_hidden("store::lanes") && is_hidden("WorkerHandle::stop_now"));

    let code_spans = include_str!("../README.md").lines().flat_map(|line| line.split('`').skip(1).step_by(2));
    let hidden = Vec::from_iter(code_spans.filter(|path| is_hidden(path)));
    assert!(hidden.is_empty(), "{hidden:?}");
}

/// `path` is an item of the crate's root, an item of one of its modules, or a method of the high-level API.
fn is_hidden(path: &str) -> bool {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let (first, second) = path.split_once("::").unwrap_or((path, ""));
    if hides(&source.join("lib.rs"), first) {
        return true;
    }

    let module = source.join(first).join("mod.rs");
    if module.exists() {
        return hides(&module, second);
    }
    std::fs::read_dir(source.join("client")).unwrap().any(|file| hides(&file.unwrap().path(), second))
}

/// Whether the file has a `#[doc(hidden)]` module, function or re-export of this name.
fn hides(file: &Path, name: &str) -> bool {
    let text = std::fs::read_to_string(file).unwrap();
    text.split("#[doc(hidden)]").skip(1).any(|item| {
        let declaration = item.split([';', '(']).next().unwrap();
        let mut words = declaration.split(|character: char| character.is_whitespace() || "{},".contains(character));
        !name.is_empty() && words.any(|word| word.rsplit("::").next() == Some(name))
    })
}
