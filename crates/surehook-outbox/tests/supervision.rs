//! The supervision of background loops.

use std::time::Duration;

use surehook_runtime::supervision::loops::Loops;
use surehook_testkit::{DEADLINE, eventually};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

#[tokio::test]
async fn a_stalled_loop_stays_down_until_it_completes_an_iteration() {
    let (loops, stop, repaired) = (Loops::default(), CancellationToken::new(), CancellationToken::new());
    let (started, mut starts) = mpsc::unbounded_channel();
    let keep = loops.keep("tested", Some(Duration::from_millis(1)), stop.clone(), |progress| {
        let (started, stop, repaired) = (started.clone(), stop.clone(), repaired.clone());
        async move {
            progress.mark_busy();
            started.send(()).unwrap();
            repaired.cancelled().await;
            progress.mark_idle();
            stop.cancelled().await;
        }
    });
    let observe = async {
        for _ in 0..2 {
            starts.recv().await.unwrap();
        }
        assert_eq!(loops.down().len(), 1, "the restart has not helped");
        repaired.cancel();
        eventually(DEADLINE, async || loops.down().is_empty().then_some(())).await;
        stop.cancel();
    };
    tokio::join!(keep, observe);
}
