//! The order in which a node tries its GPUs: each in float16 and then in float32, before the next one. The CPU comes last.

use std::time::{Duration, Instant};

use driftless_compute::{DetectedGpu, EngineError, GpuError, GpuOptions};

use super::DriverError;

/// A way to train is given up if its GPU is lost this often ...
const MAX_LOSSES: usize = 3;
/// ... within this time. A machine that sleeps may lose its GPU every day.
const LOSS_WINDOW: Duration = Duration::from_secs(3600);
/// Shorter submissions would cost more than their work.
const MIN_SUBMISSION: Duration = Duration::from_millis(3);

/// One way to train: a GPU's number, and whether it uses float16.
type Way = (usize, bool);

/// What a session has learned about this machine's GPUs.
#[derive(Debug)]
pub(in crate::engine) struct Fallback {
    submission: Duration,
    /// The way of the latest engine on a GPU.
    current: Option<Way>,
    losses: Vec<(Way, Instant)>,
    given_up: Vec<(Way, String)>,
}

impl Default for Fallback {
    fn default() -> Fallback {
        Fallback {
            submission: GpuOptions::SUBMISSION,
            current: None,
            losses: Vec::new(),
            given_up: Vec::new(),
        }
    }
}

impl Fallback {
    /// Records that the current engine has ended with this error. A driver may have lost the GPU because a submission took too long.
    pub(in crate::engine) fn note(&mut self, error: &GpuError, now: Instant) {
        let Some(way) = self.current.take() else { return };
        if let GpuError::Lost { .. } = error {
            self.submission = (self.submission / 2).max(MIN_SUBMISSION);
            self.losses.retain(|(_, at)| now.duration_since(*at) < LOSS_WINDOW);
            self.losses.push((way, now));
            if self.losses.iter().filter(|(other, _)| *other == way).count() < MAX_LOSSES {
                return;
            }
        }
        self.given_up.push((way, error.to_string()));
    }

    /// The first engine that `open` can make with these GPUs, and why the ways before it were not taken.
    pub(in crate::engine) fn first<T>(
        &mut self,
        gpus: &[DetectedGpu],
        wanted: &GpuOptions,
        mut open: impl FnMut(&DetectedGpu, &GpuOptions) -> Result<T, DriverError<EngineError>>,
    ) -> (Option<T>, Vec<DriverError<EngineError>>) {
        let (mut refusals, mut slow) = (Vec::new(), Vec::new());
        for gpu in gpus {
            let adapter = driftless_compute::AdapterChoice::Number(gpu.adapter.number);
            let best = GpuOptions { adapter, submission: self.submission, ..wanted.clone() };
            let in_f16 = best.uses_f16(gpu.has_matrix_units).then(|| (true, best.clone()));
            for (f16, options) in in_f16.into_iter().chain([(false, best.in_f32())]) {
                // Windows lists a GPU once for each of its drivers.
                if slow.contains(&&gpu.adapter.name) {
                    break;
                }
                let way = (gpu.adapter.number, f16);
                let opened = match self.given_up.iter().find(|(other, _)| *other == way) {
                    Some((_, reason)) => Err(DriverError::Crash(reason.clone())),
                    None => open(gpu, &options),
                };
                match opened {
                    Ok(engine) => {
                        self.current = Some(way);
                        return (Some(engine), refusals);
                    }
                    Err(ending @ DriverError::Failed(EngineError::Ending)) => return (None, vec![ending]),
                    Err(refusal) => {
                        slow.extend(matches!(refusal, DriverError::Slow(_)).then_some(&gpu.adapter.name));
                        refusals.push(refusal);
                    }
                }
            }
        }
        (None, refusals)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gpus() -> [DetectedGpu; 3] {
        [(0, "first", true), (1, "second", false), (2, "first", false)].map(
            |(number, name, has_matrix_units)| {
                let adapter = driftless_compute::Adapter {
                    number,
                    name: name.into(),
                    backend: "vulkan".into(),
                    software: false,
                };
                DetectedGpu {
                    adapter,
                    driver: String::new(),
                    is_shared: false,
                    memory: None,
                    has_matrix_units,
                }
            },
        )
    }

    /// The ways that are tried if each is refused like this.
    fn tried(wanted: &GpuOptions, refusal: fn() -> DriverError<EngineError>) -> Vec<Way> {
        let mut tried = Vec::new();
        Fallback::default().first::<()>(&gpus(), wanted, |gpu, options| {
            tried.push((gpu.adapter.number, options.uses_f16(gpu.has_matrix_units)));
            Err(refusal())
        });
        tried
    }

    #[test]
    fn float32_comes_before_the_next_gpu_unless_the_cpu_is_faster_or_the_node_stops() {
        let (default, failure) = (GpuOptions::default(), || DriverError::Failed(GpuError::NoAdapter.into()));
        assert_eq!(tried(&default, failure), [(0, true), (0, false), (1, false), (2, false)]);
        assert_eq!(tried(&default, || DriverError::Slow(String::new())), [(0, true), (1, false)]);
        assert_eq!(tried(&default, || DriverError::Failed(EngineError::Ending)), [(0, true)]);
        let in_f32 = [(0, false), (1, false), (2, false)];
        assert_eq!(tried(&GpuOptions { matrix_units: false, ..default.clone() }, failure), in_f32);
        assert_eq!(tried(&default.in_f32(), failure), in_f32);
    }

    #[test]
    fn a_loss_halves_the_submissions_and_repeated_ones_or_a_wrong_result_lead_on() {
        let (mut fallback, begun) = (Fallback::default(), Instant::now());
        let (adapter, reason) = (String::new(), String::new());
        let (lost, wrong) = (
            GpuError::Lost { adapter: adapter.clone(), reason: reason.clone() },
            GpuError::Failed { adapter, reason },
        );
        let ways = [
            (0, &lost),
            (70, &lost),
            (71, &lost),
            (72, &lost),
            (73, &wrong),
            (74, &wrong),
            (75, &wrong),
            (76, &lost),
        ]
        .map(|(minute, error)| {
            let (way, _) = fallback.first(&gpus(), &GpuOptions::default(), |gpu, options| {
                Ok((gpu.adapter.number, options.f16.is_none(), options.submission.as_millis()))
            });
            fallback.note(error, begun + Duration::from_secs(60 * minute));
            way
        });
        let expected = [
            (0, true, 50),
            (0, true, 25),
            (0, true, 12),
            (0, true, 6),
            (0, false, 3),
            (1, false, 3),
            (2, false, 3),
        ];
        assert_eq!((&ways[..7], ways[7]), (&expected.map(Some)[..], None));
    }
}
