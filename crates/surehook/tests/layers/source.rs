//! Extracts the paths from a crate's source files.

use std::path::{Path, PathBuf};

/// A path in a `use` declaration or an expression.
#[derive(Debug)]
pub(super) struct Reference {
    /// The module that contains it, starting with the crate's name.
    pub(super) module: Vec<String>,
    /// The path, with `crate`, `self` and `super` resolved.
    pub(super) target: Vec<String>,
    /// The name that a `use` declaration binds.
    pub(super) name: String,
}

#[derive(Default)]
pub(super) struct Source {
    pub(super) references: Vec<Reference>,
    pub(super) top_level_modules: Vec<String>,
}

/// The files below `directory` that have this extension.
pub(super) fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let all = entries.flat_map(|path| if path.is_dir() { files(&path, extension) } else { vec![path] });
    all.filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

pub(super) fn crate_directory(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(name.replace('_', "-"))
}

impl Source {
    pub(super) fn read(crate_name: &str) -> Self {
        let (root, mut source) = (crate_directory(crate_name).join("src"), Self::default());
        for file in files(&root, "rs").into_iter().filter(|file| *file != root.join("main.rs")) {
            let relative = file.strip_prefix(&root).unwrap().with_extension("");
            let parts =
                relative.iter().map(|part| part.to_str().unwrap()).filter(|part| !["mod", "lib"].contains(part));
            let module: Vec<&str> = std::iter::once(crate_name).chain(parts).collect();
            source.add(&module.join("::"), &std::fs::read_to_string(&file).unwrap());
        }
        source
    }

    /// Adds the text of the file that defines `module`.
    pub(super) fn add(&mut self, module: &str, text: &str) {
        let mut module: Vec<String> = module.split("::").map(str::to_owned).collect();
        // The length of `module` outside each open brace.
        let mut scopes = Vec::new();
        let tokens = tokens(text);
        let mut rest = tokens.as_slice();
        while let [token, tail @ ..] = rest {
            match rest {
                ["use", ..] => rest = self.add_tree(&module, Vec::new(), tail),
                [_, "::", ..] if token.starts_with(is_word) => rest = self.add_tree(&module, Vec::new(), rest),
                // A visibility is not a dependency.
                ["pub", "(", ..] => rest = &rest[rest.iter().position(|token| *token == ")").unwrap()..],
                ["mod", name, next, after @ ..] => {
                    self.top_level_modules.extend((module.len() == 1).then(|| (*name).to_owned()));
                    if *next == "{" {
                        scopes.push(module.len());
                        module.push((*name).to_owned());
                    }
                    rest = after;
                }
                _ => {
                    match *token {
                        "{" => scopes.push(module.len()),
                        "}" => module.truncate(scopes.pop().unwrap()),
                        _ => {}
                    }
                    rest = tail;
                }
            }
        }
        assert!(scopes.is_empty(), "unbalanced braces in {module:?}");
    }

    /// Adds each leaf of the path or use tree at the start of `rest`, and returns the tokens after it.
    fn add_tree<'a>(&mut self, module: &[String], mut target: Vec<String>, mut rest: &'a [&'a str]) -> &'a [&'a str] {
        if rest[0] == "{" {
            while !matches!(rest, ["}", ..] | [",", "}", ..]) {
                rest = self.add_tree(module, target.clone(), &rest[1..]);
            }
            return &rest[if rest[0] == "," { 2 } else { 1 }..];
        }
        match rest[0] {
            "crate" => target = module[..1].to_vec(),
            "self" if target.is_empty() => target = module.to_vec(),
            "super" if target.is_empty() => target = module[..module.len() - 1].to_vec(),
            "super" => target.truncate(target.len() - 1),
            "self" => {}
            segment => target.push(segment.to_owned()),
        }
        let (name, rest) = match &rest[1..] {
            ["::", rest @ ..] => return self.add_tree(module, target, rest),
            ["as", alias, rest @ ..] => ((*alias).to_owned(), rest),
            rest => (target.last().cloned().unwrap_or_default(), rest),
        };
        self.references.push(Reference { module: module.to_vec(), target, name });
        rest
    }
}

pub(super) fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Splits Rust source into words, literals and punctuation, without comments.
fn tokens(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while !text.trim_start().is_empty() {
        let (token, rest) = text.trim_start().split_at(token_length(text.trim_start()));
        if !token.starts_with("//") && !token.starts_with("/*") {
            tokens.push(token);
        }
        text = rest;
    }
    tokens
}

fn token_length(text: &str) -> usize {
    let through = |from: usize, end: &str| text[from..].find(end).map_or(text.len(), |at| from + at + end.len());
    if let Some(raw) = text.strip_prefix("br").or(text.strip_prefix('r'))
        && let Some(content) = raw.trim_start_matches('#').strip_prefix('"')
    {
        return through(text.len() - content.len(), &format!("\"{}", &raw[..raw.len() - content.len() - 1]));
    }
    match text.as_bytes() {
        [b'/', b'/', ..] => through(2, "\n"),
        [b'/', b'*', ..] => through(2, "*/"),
        [b':', b':', ..] => 2,
        [b'\'', b'\\', ..] => through(3, "'"),
        [b'\'', ..] if text.chars().nth(2) == Some('\'') => through(1, "'"),
        bytes @ [b'"', ..] => {
            let mut at = 1;
            while bytes[at] != b'"' {
                at += if bytes[at] == b'\\' { 2 } else { 1 };
            }
            at + 1
        }
        _ => text.find(|character| !is_word(character)).unwrap_or(text.len()).max(1),
    }
}
