//! Lets a test control the tasks of another process. It is independent of crash points, and no release contains it.
//!
//! The process listens on `PID.sock` in the test's directory, and reads one line from each connection:
//!
//! - `run NAME` steps the task. The response is `finished`, or `not running`.
//! - `reload` reads the files `NAME.interval_ms` again. They override intervals, and are also read when a task starts.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;

use super::TaskHandle;

static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();
static TASKS: Mutex<Vec<TaskHandle>> = Mutex::new(Vec::new());

/// Serves requests for the tasks that start from now on. Only the first call takes effect.
pub fn listen(directory: &Path) -> io::Result<()> {
    if DIRECTORY.set(directory.to_owned()).is_err() {
        return Ok(());
    }
    let path = directory.join(format!("{}.sock", std::process::id()));
    // An earlier process may have had the same id.
    let _ = std::fs::remove_file(&path);
    let listener = UnixListener::bind(path)?;
    // Threads block without using the CPU, and respond while a runtime is stalled. They end with the process.
    let accept = move || {
        for stream in listener.incoming().map_while(Result::ok) {
            // The test notices a missing response.
            let _ = std::thread::Builder::new().spawn(move || respond(&stream));
        }
    };
    std::thread::Builder::new().name("loop-control".into()).spawn(accept).map(drop)
}

pub(super) fn register(task: &TaskHandle) {
    if DIRECTORY.get().is_none() {
        return;
    }
    let mut tasks = TASKS.lock();
    tasks.retain(|task| !task.has_stopped());
    tasks.push(task.clone());
    load_interval(task);
}

fn respond(mut stream: &UnixStream) -> io::Result<()> {
    let mut request = String::new();
    BufReader::new(stream).read_line(&mut request)?;
    let response = match request.trim_end().split_once(' ') {
        Some(("run", name)) => run(name),
        None if request == "reload\n" => {
            TASKS.lock().iter().for_each(load_interval);
            "reloaded"
        }
        _ => "unknown request",
    };
    writeln!(stream, "{response}")
}

fn run(name: &str) -> &'static str {
    let newest = TASKS.lock().iter().rfind(|task| task.name() == name).cloned();
    match newest.map(|task| task.request_step().blocking_recv()) {
        Some(Ok(_)) => "finished",
        Some(Err(_)) | None => "not running",
    }
}

fn load_interval(task: &TaskHandle) {
    let Some(directory) = DIRECTORY.get() else { return };
    let text = std::fs::read_to_string(directory.join(format!("{}.interval_ms", task.name())));
    if let Some(interval_ms) = text.ok().and_then(|text| text.parse().ok()) {
        task.set_interval(Duration::from_millis(interval_ms));
    }
}
