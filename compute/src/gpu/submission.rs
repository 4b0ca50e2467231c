//! Binds kernels to their buffers, and submits them in portions that stay far below a driver's time limit.

use driftless_shaders as shaders;

use super::{Array, Gpu, GpuError, Kernel, View};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// A kernel with its buffers, ready to be recorded any number of times.
#[derive(Debug)]
pub(crate) struct Dispatch {
    /// The kernel's name.
    pub name: &'static str,
    /// The floating-point operations of a matrix product or of attention.
    pub flops: f64,
    /// A pass needs it only if it has at least this many learned rows.
    pub least_rows: usize,
    parts: Vec<Part>,
}

impl Dispatch {
    /// With a cheap kernel that completes this one's result.
    pub(super) fn followed_by(mut self, next: Dispatch) -> Dispatch {
        self.parts.extend(next.parts);
        self
    }

    /// With a measured time in the place of the estimate.
    pub(super) fn taking(mut self, seconds: f64) -> Dispatch {
        let estimated: f64 = self.parts.iter().map(|part| part.seconds).sum();
        self.parts.iter_mut().for_each(|part| part.seconds *= seconds / estimated);
        self
    }
}

/// A box of a kernel's workgroups.
#[derive(Clone, Debug)]
struct Part {
    pipeline: wgpu::ComputePipeline,
    bindings: wgpu::BindGroup,
    /// How long it is expected to take.
    seconds: f64,
    /// Where it begins, unless it is the whole grid.
    origin: Option<wgpu::BindGroup>,
    groups: [u32; 3],
}

/// Counts submissions on both sides, because Metal reports one that its watchdog has ended as done.
pub(super) struct Counter {
    pub finished: Array,
    count: Dispatch,
    submitted: Mutex<u32>,
}

impl Counter {
    /// The number of submissions. It is locked during each, so that it is in step with the queue.
    pub(super) fn submitted(&self) -> MutexGuard<'_, u32> {
        self.submitted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Gpu {
    /// Binds a kernel to these buffers as bindings 0, 1, 2 and so on, and compiles it if it is new.
    pub(crate) fn dispatch(&self, kernel: &Kernel, buffers: &[View<'_>], groups: [u32; 3]) -> Dispatch {
        let most = self.device.limits().max_storage_buffer_binding_size;
        let entry = |(binding, view): (u32, &View<'_>)| {
            let size = view.array.size(view.len);
            self.check_size(kernel.name, size, most);
            let (buffer, offset) = view.array.locate(view.offset);
            (binding, buffer.clone(), offset, std::num::NonZeroU64::new(size))
        };
        let bound: Vec<_> = (0..).zip(buffers).map(entry).collect();
        let placeholder = Dispatch { name: kernel.name, flops: 0.0, least_rows: 0, parts: Vec::new() };
        if self.has_placeholders() {
            self.rehearse(|rehearsal| rehearsal.kernels.insert(kernel.clone()));
            return placeholder;
        }
        let pipeline = match self.pipeline(kernel) {
            Ok(pipeline) => pipeline,
            Err(reason) => {
                self.stop_allocating(GpuError::Unfit { adapter: self.adapter.name.clone(), reason });
                return placeholder;
            }
        };
        let entries: Vec<_> = bound
            .iter()
            .map(|&(binding, ref buffer, offset, size)| wgpu::BindGroupEntry {
                binding,
                resource: wgpu::BindingResource::Buffer(wgpu::BufferBinding { buffer, offset, size }),
            })
            .collect();
        let bindings = self.device.create_bind_group(&wgpu::BindGroupDescriptor {
            label: Some(kernel.name),
            layout: &pipeline.get_bind_group_layout(0),
            entries: &entries,
        });
        let bytes: u64 = buffers.iter().map(|view| view.array.size(view.len)).sum();
        let parts =
            vec![Part { pipeline, bindings, seconds: bytes as f64 / self.speed.bytes, origin: None, groups }];
        Dispatch { parts, ..placeholder }
    }

    /// As [`Gpu::dispatch`], in as many parts as `flops` operations need. The kernel adds `first_group()` to its
    /// workgroup's ID.
    pub(super) fn dispatch_in_parts(
        &self,
        kernel: &Kernel,
        buffers: &[View<'_>],
        groups: [u32; 3],
        flops: f64,
    ) -> Dispatch {
        let seconds = flops / self.speed.flops;
        let is_whole = seconds <= self.submission;
        let grid = if is_whole { shaders::WHOLE_GRID } else { shaders::PART_OF_GRID };
        let kernel = Kernel::new(kernel.name, &[&kernel.source, grid]);
        let whole = self.dispatch(&kernel, buffers, groups);
        if whole.parts.is_empty() {
            return whole;
        }
        let count = |groups: [u32; 3]| groups.map(f64::from).iter().product::<f64>();
        let part = |(origin, own)| Part {
            seconds: seconds.max(whole.parts[0].seconds) * count(own) / count(groups),
            origin: (!is_whole).then(|| self.origin(&whole.parts[0].pipeline, origin)),
            groups: own,
            ..whole.parts[0].clone()
        };
        let most = if is_whole { u32::MAX } else { (count(groups) * self.submission / seconds) as u32 };
        Dispatch {
            name: kernel.name,
            flops,
            least_rows: 0,
            parts: boxes(groups, most).into_iter().map(part).collect(),
        }
    }

    fn origin(&self, pipeline: &wgpu::ComputePipeline, origin: [u32; 3]) -> wgpu::BindGroup {
        let (label, usage) = (Some("origin"), wgpu::BufferUsages::UNIFORM | wgpu::BufferUsages::COPY_DST);
        let descriptor = wgpu::BufferDescriptor { label, size: 16, usage, mapped_at_creation: false };
        let buffer = self.device.create_buffer(&descriptor);
        self.queue.write_buffer(&buffer, 0, bytemuck::cast_slice(&origin));
        self.device.create_bind_group(&wgpu::BindGroupDescriptor {
            label,
            layout: &pipeline.get_bind_group_layout(1),
            entries: &[wgpu::BindGroupEntry { binding: 0, resource: buffer.as_entire_binding() }],
        })
    }

    /// Submits these dispatches in order, in as many submissions as their time needs. After each, the GPU rests for the share of the
    /// time that is its owner's. Returns the last submission, unless it failed.
    pub(crate) fn run<'a>(
        &self,
        dispatches: impl IntoIterator<Item = &'a Dispatch>,
    ) -> Option<wgpu::SubmissionIndex> {
        let (counter, mut parts) =
            (self.counter(), dispatches.into_iter().flat_map(|dispatch| &dispatch.parts).peekable());
        loop {
            let mut encoder = self.device.create_command_encoder(&wgpu::CommandEncoderDescriptor::default());
            let mut pass = encoder.begin_compute_pass(&wgpu::ComputePassDescriptor::default());
            let mut seconds = 0.0;
            while let Some(part) =
                parts.next_if(|part| seconds == 0.0 || seconds + part.seconds <= self.submission)
            {
                record(&mut pass, part);
                seconds += part.seconds;
            }
            counter.count.parts.iter().for_each(|part| record(&mut pass, part));
            drop(pass);
            let mut submitted = counter.submitted();
            *submitted = submitted.wrapping_add(1);
            let commands = encoder.finish();
            let (begun, submission) = (Instant::now(), self.queue.submit([commands]));
            drop(submitted);
            // A failure is reported when a result is read.
            if self.share < 1.0 && self.wait().is_ok() {
                (self.sleep)(begun.elapsed().mul_f32(1.0 / self.share - 1.0));
            }
            if parts.peek().is_none() {
                return submission;
            }
        }
    }

    pub(super) fn counter(&self) -> &Counter {
        self.counter.get_or_init(|| {
            let finished = self.array("finished submissions", 1);
            let count = self.dispatch(&Kernel::new("count", &[shaders::COUNT]), &[finished.all()], [1; 3]);
            Counter { finished, count, submitted: Mutex::default() }
        })
    }
}

fn record(pass: &mut wgpu::ComputePass<'_>, part: &Part) {
    let [x, y, z] = part.groups;
    pass.set_pipeline(&part.pipeline);
    pass.set_bind_group(0, &part.bindings, &[]);
    if let Some(origin) = &part.origin {
        pass.set_bind_group(1, origin, &[]);
    }
    pass.dispatch_workgroups(x, y, z);
}

/// Cuts a grid into boxes of at most `most` workgroups, but at least one. Each is its origin and its size.
fn boxes(grid: [u32; 3], most: u32) -> Vec<([u32; 3], [u32; 3])> {
    let (mut boxes, mut most) = (vec![([0; 3], grid)], most);
    for (axis, all) in grid.into_iter().enumerate() {
        let step = most.min(all).max(1);
        let cut = |whole: ([u32; 3], [u32; 3])| {
            (0..all).step_by(step as usize).map(move |first| {
                let (mut origin, mut size) = whole;
                (origin[axis], size[axis]) = (first, step.min(all - first));
                (origin, size)
            })
        };
        boxes = boxes.into_iter().flat_map(cut).collect();
        most /= step;
    }
    boxes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::testing::gpu;

    #[test]
    fn boxes_cover_their_grid_once_and_keep_the_limit() {
        for most in [0, 1, 4, 5, 11, 15, 31, 1000] {
            let mut seen = [0; 5 * 3 * 4];
            for ([x, y, z], [width, height, depth]) in boxes([5, 3, 4], most) {
                assert!(width * height * depth <= most.max(1));
                for at in 0..width * height * depth {
                    let [x, y, z] = [x + at % width, y + at / width % height, z + at / width / height];
                    seen[(x + 5 * y + 15 * z) as usize] += 1;
                }
            }
            assert_eq!(seen, [1; 60], "{most}");
        }
        assert_eq!(boxes([5, 3, 4], 31).len(), 2);
    }

    #[test]
    fn a_submission_that_did_not_finish_is_noticed() {
        let gpu = gpu().again();
        let array = gpu.array("values", 4);
        gpu.run([]);
        gpu.read(&array, 0..4, &mut [0.0_f32; 4]).unwrap();
        *gpu.counter().submitted() += 1;
        let error = gpu.read(&array, 0..4, &mut [0.0_f32; 4]).unwrap_err();
        assert!(matches!(error, GpuError::Lost { .. }), "{error}");
    }
}
