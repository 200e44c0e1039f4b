//! Finds out how much memory and how many files the operating system lets this process use. Reads that once.

use std::fs::read_to_string;
use std::path::Path;
use std::sync::LazyLock;

/// The lowest of the process's resource limits, the limits of its control groups, and the machine's memory. Without any,
/// as on a system other than Linux, it is `usize::MAX`.
pub(crate) fn process_bytes_max() -> usize {
    static BYTES: LazyLock<usize> = LazyLock::new(|| lowest_limit(|path| read_to_string(path).unwrap_or_default()));
    *BYTES
}

/// The limit on open files, or `usize::MAX` if it is unknown.
pub(super) fn open_files_max() -> usize {
    static FILES: LazyLock<Option<usize>> =
        LazyLock::new(|| number_after("Max open files", &read_to_string("/proc/self/limits").unwrap_or_default()));
    FILES.unwrap_or(usize::MAX)
}

/// `read` returns the text of a file, which is empty if the file is missing.
fn lowest_limit(read: impl Fn(&Path) -> String) -> usize {
    let resources = read(Path::new("/proc/self/limits"));
    let mut limits = vec![
        number_after("Max data size", &resources),
        number_after("Max address space", &resources),
        number_after("MemTotal:", &read(Path::new("/proc/meminfo"))).map(|kib| kib.saturating_mul(1024)),
    ];
    for line in read(Path::new("/proc/self/cgroup")).lines() {
        let (root, file, group) = match (line.strip_prefix("0::/"), line.split_once(":memory:/")) {
            (Some(group), _) => ("/sys/fs/cgroup", "memory.max", group),
            (None, Some((_, group))) => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            (None, None) => continue,
        };
        for ancestor in Path::new(group).ancestors() {
            limits.push(read(&Path::new(root).join(ancestor).join(file)).trim().parse().ok());
        }
    }
    limits.into_iter().flatten().min().unwrap_or(usize::MAX)
}

fn number_after(label: &str, text: &str) -> Option<usize> {
    text.lines().find_map(|line| line.strip_prefix(label))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_applies() {
        let machine = ("/proc/meminfo", "MemTotal:       8 kB\nMemFree:        1 kB\n");
        let service = ("/proc/self/cgroup", "0::/system.slice/surehook.service\n");
        let cases: [(&[(&str, &str)], usize); 6] = [
            (&[], usize::MAX),
            (&[machine, ("/proc/self/limits", "Max data size   unlimited   unlimited   bytes\n")], 8192),
            (&[machine, ("/proc/self/limits", "Max data size   512   1024   bytes\n")], 512),
            (&[machine, service, ("/sys/fs/cgroup/system.slice/surehook.service/memory.max", "max\n")], 8192),
            (&[machine, service, ("/sys/fs/cgroup/system.slice/memory.max", "600\n")], 600),
            (
                &[
                    ("/proc/self/cgroup", "4:memory:/docker/a\n"),
                    ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "700\n"),
                ],
                700,
            ),
        ];
        for (files, expected) in cases {
            let read = |path: &Path| {
                let file = files.iter().find(|(name, _)| Path::new(name) == path);
                file.map_or_else(String::new, |(_, text)| (*text).to_owned())
            };
            assert_eq!(lowest_limit(read), expected, "{files:?}");
        }
    }
}
