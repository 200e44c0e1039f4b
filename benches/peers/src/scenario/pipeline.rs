//! A running worker with its producer, and the latency from before BEGIN to the receiver.

use anyhow::Result;

use super::Bench;
use super::arrivals::Summary;
use crate::child::Contender;
use crate::contender::{Command, HANDOVER, Starts};
use crate::load::Load;
use crate::report::percentile;

pub(crate) struct Pipeline {
    pub(crate) worker: Contender,
    /// `None` if the worker's process also produces.
    producer: Option<Contender>,
}

impl Pipeline {
    pub(crate) async fn start(bench: &Bench, name: &str, database: &str, timeout_ms: u64) -> Result<Self> {
        let mut worker = bench.contender(name, database, timeout_ms)?;
        worker.send(&Command::Start).await?;
        let producer = (name != HANDOVER).then(|| bench.contender(name, database, timeout_ms)).transpose()?;
        Ok(Self { worker, producer })
    }

    pub(crate) fn producer(&mut self) -> &mut Contender {
        self.producer.as_mut().unwrap_or(&mut self.worker)
    }

    /// Returns when all events are committed.
    pub(crate) async fn produce(&mut self, load: Load, per_second: u32) -> Result<Starts> {
        Ok(self.producer().send(&Command::Produce { load, per_second }).await?.starts)
    }

    pub(crate) async fn kill(self) -> Result<()> {
        if let Some(producer) = self.producer {
            producer.kill().await?;
        }
        self.worker.kill().await
    }
}

#[derive(Debug, Default)]
pub(crate) struct Latencies {
    ms: Vec<f64>,
    pub(crate) missing: usize,
}

impl Latencies {
    /// The latencies of the chosen ids. A missing event counts as arriving at `end_ns`.
    pub(crate) fn of(starts: &Starts, summary: &Summary, end_ns: u64, chosen: impl Fn(u32) -> bool) -> Self {
        let mut latencies = Self::default();
        for (id, start_ns) in starts.iter().filter(|(id, _)| chosen(*id)) {
            let arrived = summary.first_ns.get(id);
            latencies.missing += usize::from(arrived.is_none());
            latencies.ms.push(arrived.unwrap_or(&end_ns).saturating_sub(*start_ns) as f64 / 1e6);
        }
        latencies
    }

    pub(crate) fn percentile(&mut self, share: f64) -> f64 {
        percentile(&mut self.ms, share).unwrap_or(f64::NAN)
    }
}
