//! Token and position embeddings, and the gradients of their tables.

use std::ops::Range;

use driftless_shaders as shaders;

use super::cross_entropy::NO_TARGET;
use super::kernel::in_a_row;
use super::{Array, Dispatch, Gpu, Kernel, View};
use crate::engine::flags::{self, TOKEN};

/// Rows of so many sequences of `length` positions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Embedding {
    pub sequences: usize,
    pub length: usize,
    pub width: usize,
}

/// Rows of the token table, or of its gradient: a large table is bound in several parts.
#[derive(Clone, Debug)]
pub(crate) struct Slice<'a> {
    /// The tokens of these rows.
    pub tokens: Range<usize>,
    pub rows: View<'a>,
}

/// A batch's tokens, targets and sequences, as one array on the GPU.
#[derive(Debug)]
pub(crate) struct Inputs {
    rows: usize,
    /// The number of rows that have a target.
    pub learned: usize,
    numbers: Vec<u32>,
    array: Array,
}

impl Inputs {
    /// Allocates space for `rows` tokens and their targets.
    pub(crate) fn new(gpu: &Gpu, rows: usize) -> Inputs {
        let numbers = vec![0; 10 * Inputs::part(rows)];
        Inputs { rows, learned: rows, array: gpu.array("inputs", numbers.len()), numbers }
    }

    fn part(rows: usize) -> usize {
        (rows + 1).next_multiple_of(Array::ALIGNMENT)
    }

    /// Uploads rows of `context` + 1 tokens. Positions outside of every sequence attend only to themselves and have no
    /// target.
    pub(crate) fn write(&mut self, gpu: &Gpu, batch: &[u32], context: usize) {
        let mut parts = self.numbers.chunks_exact_mut(Inputs::part(self.rows));
        let [tokens, targets, _, _, firsts, begins, ends, learned_rows, places, row_ends] =
            [(); 10].map(|()| parts.next().unwrap_or_default());
        tokens.fill(0);
        [&mut *targets, &mut *learned_rows, &mut *places].into_iter().for_each(|part| part.fill(NO_TARGET));
        ends.fill(0);
        self.learned = 0;
        firsts.iter_mut().enumerate().for_each(|(row, first)| *first = (row % context) as u32);
        row_ends.iter_mut().zip(&*firsts).for_each(|(end, first)| *end = first + 1);
        let mut count = 0;
        for (text, offset) in batch.chunks_exact(context + 1).zip((0..).step_by(context)) {
            for sequence in flags::sequences(text) {
                (begins[count], ends[count]) =
                    ((offset + sequence.start) as u32, (offset + sequence.end) as u32);
                count += 1;
                for position in sequence.clone() {
                    tokens[offset + position] = text[position] & TOKEN;
                    firsts[offset + position] = sequence.start as u32;
                    row_ends[offset + position] = sequence.end as u32;
                    if flags::is_learned(text[position + 1]) {
                        (targets[self.learned], learned_rows[self.learned]) =
                            (text[position + 1], (offset + position) as u32);
                        places[offset + position] = self.learned as u32;
                        self.learned += 1;
                    }
                }
            }
        }
        self.sort();
        gpu.write(&self.array, 0, &self.numbers);
    }

    /// Sorts the rows by token, which gives the sums of the embedding's gradient a fixed order.
    fn sort(&mut self) {
        let part = Inputs::part(self.rows);
        let (tokens, rest) = self.numbers.split_at_mut(2 * part);
        let (order, starts) = rest[..2 * part].split_at_mut(part);
        for (row, place) in order[..self.rows].iter_mut().enumerate() {
            *place = row as u32;
        }
        order[..self.rows].sort_unstable_by_key(|row| (tokens[*row as usize], *row));
        starts.fill(self.rows as u32);
        let mut count = 0;
        let mut last = None;
        for (place, row) in order[..self.rows].iter().enumerate() {
            let token = tokens[*row as usize];
            if last.replace(token) != Some(token) {
                starts[count] = place as u32;
                count += 1;
            }
        }
    }

    pub(crate) fn tokens(&self) -> View<'_> {
        self.array.part(0, self.rows)
    }

    /// The targets of some of the learned rows, from a multiple of [`Array::ALIGNMENT`] on.
    pub(crate) fn targets_of(&self, first: usize, rows: usize) -> View<'_> {
        self.array.part(Inputs::part(self.rows) + first, rows)
    }

    /// The rows that have a target, and each row's place among them.
    pub(crate) fn learned_rows(&self) -> [View<'_>; 2] {
        [7, 8].map(|index| self.array.part(index * Inputs::part(self.rows), self.rows))
    }

    fn order(&self) -> View<'_> {
        self.array.part(2 * Inputs::part(self.rows), self.rows)
    }

    fn starts(&self) -> View<'_> {
        self.array.part(3 * Inputs::part(self.rows), self.rows + 1)
    }

    /// For each row, the position in its window at which its sequence begins.
    pub(crate) fn firsts(&self) -> View<'_> {
        self.array.part(4 * Inputs::part(self.rows), self.rows)
    }

    /// For each row, the position in its window after the last of its sequence.
    pub(crate) fn ends(&self) -> View<'_> {
        self.array.part(9 * Inputs::part(self.rows), self.rows)
    }

    /// The first row of each sequence, and the row after its last. An end of 0 follows the last sequence.
    fn sequences(&self) -> [View<'_>; 2] {
        [5, 6].map(|index| self.array.part(index * Inputs::part(self.rows), self.rows + 1))
    }
}

impl Embedding {
    fn rows(&self) -> usize {
        self.sequences * self.length
    }

    fn kernel(&self, name: &'static str, files: &[&str]) -> Kernel {
        Kernel::new(name, files)
            .with("LENGTH", self.length)
            .with("ROWS", self.rows())
            .with("VECTORS", self.width / 4)
    }

    fn of_slice(&self, name: &'static str, files: &[&str], slice: &Slice<'_>) -> Kernel {
        self.kernel(name, files).with("FIRST", slice.tokens.start).with("TOKENS", slice.tokens.len())
    }

    /// `residual` (rows, width) = the tokens' rows of `table` plus, where there are any, the positions' of `positions`. Rows of other
    /// tokens stay.
    pub(crate) fn forward(
        &self,
        gpu: &Gpu,
        inputs: &Inputs,
        table: &Slice<'_>,
        positions: Option<View<'_>>,
        residual: View<'_>,
    ) -> Dispatch {
        let file = match positions {
            Some(_) => shaders::POSITIONS,
            None => shaders::NO_POSITIONS,
        };
        let kernel = self.of_slice("embed", &[file, shaders::EMBED], table).with_weights(table.rows, 4);
        let positions = positions.into_iter().flat_map(|positions| [positions, inputs.firsts()]);
        let buffers: Vec<_> = [inputs.tokens(), table.rows, residual].into_iter().chain(positions).collect();
        let groups = in_a_row((self.rows() * self.width / 4).div_ceil(256));
        gpu.dispatch(&kernel, &buffers, groups)
    }

    /// Adds the rows of `running` to those of the table's gradient.
    pub(crate) fn backward(
        &self,
        gpu: &Gpu,
        inputs: &Inputs,
        running: View<'_>,
        table_gradient: &Slice<'_>,
    ) -> Dispatch {
        let file = shaders::EMBED_BACKWARD;
        let kernel = self.of_slice("embed_backward", &[file], table_gradient);
        let buffers = [inputs.tokens(), inputs.order(), inputs.starts(), running, table_gradient.rows];
        gpu.dispatch(&kernel, &buffers, in_a_row(self.rows()))
    }

    /// Zeroes the gradient that [`Embedding::backward`] adds to. This is needed if the table is not tied to the head.
    pub(crate) fn clear(gpu: &Gpu, table_gradient: View<'_>) -> Dispatch {
        let count = table_gradient.len / 4;
        let kernel = Kernel::new("clear", &[shaders::CLEAR]).with("COUNT", count);
        gpu.dispatch(&kernel, &[table_gradient], in_a_row(count.div_ceil(256)))
    }

    /// The position table's gradient, from `running`.
    pub(crate) fn positions_backward(
        &self,
        gpu: &Gpu,
        inputs: &Inputs,
        running: View<'_>,
        position_gradient: View<'_>,
    ) -> Dispatch {
        let file = shaders::POSITIONS_BACKWARD;
        let groups = in_a_row((self.length * self.width / 4).div_ceil(64));
        let [begins, ends] = inputs.sequences();
        gpu.dispatch(
            &self.kernel("positions_backward", &[file]),
            &[running, position_gradient, begins, ends],
            groups,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::testing::{array, assert_close, gpu, random, values};

    /// Sums of up to 21 values in the same order as the reference, so the only errors are roundings.
    const TOLERANCE: f32 = 1e-6;

    #[test]
    fn tables_are_read_and_their_gradients_added_up() {
        let sizes = Embedding { sequences: 3, length: 7, width: 76 };
        let (rows, width) = (21, 76);
        let tokens: Vec<u32> = (0..21).map(|row| [4, 0, 9, 4, 4][row % 5]).collect();
        let mut inputs = Inputs::new(gpu(), rows);
        let batch: Vec<u32> = tokens.chunks(7).flat_map(|row| [row, &[0]].concat()).collect();
        inputs.write(gpu(), &batch, 7);
        let (table, positions, running) =
            (random(1, 10 * width), random(2, 7 * width), random(3, rows * width));
        let residual = array(&vec![0.0_f32; rows * width]);
        let (table_there, positions_there) = (array(&table), array(&positions));
        let all = Slice { tokens: 0..10, rows: table_there.all() };
        gpu().run([&sizes.forward(gpu(), &inputs, &all, Some(positions_there.all()), residual.all())]);
        let (mut expected, mut table_gradient) = (vec![0.0; rows * width], table.clone());
        let mut position_gradient = vec![0.0; 7 * width];
        for (row, token) in tokens.iter().enumerate() {
            for i in 0..width {
                let (of_token, of_position) = (*token as usize * width + i, row % 7 * width + i);
                expected[row * width + i] = table[of_token] + positions[of_position];
                table_gradient[of_token] += running[row * width + i];
                position_gradient[of_position] += running[row * width + i];
            }
        }
        assert_close(&values(&residual, rows * width), &expected, TOLERANCE, "embeddings");

        let running = array(&running);
        let positions_into = array(&vec![5.0_f32; 7 * width]);
        let both = [
            sizes.backward(gpu(), &inputs, running.all(), &all),
            sizes.positions_backward(gpu(), &inputs, running.all(), positions_into.all()),
        ];
        gpu().run(&both);
        assert_close(
            &values(&table_there, 10 * width),
            &table_gradient,
            TOLERANCE,
            "the token table's gradient",
        );
        assert_close(
            &values(&positions_into, 7 * width),
            &position_gradient,
            TOLERANCE,
            "the position table's gradient",
        );
    }

    #[test]
    fn a_table_alone_is_read_and_its_gradient_begins_with_zeros() {
        let sizes = Embedding { sequences: 1, length: 5, width: 12 };
        let tokens = [3, 0, 3, 1, 0];
        let mut inputs = Inputs::new(gpu(), 5);
        inputs.write(gpu(), &[&tokens[..], &[0]].concat(), 5);
        let table = random(1, 4 * 12);
        let (there, residual, gradient) = (array(&table), array(&[9.0_f32; 60]), array(&[9.0_f32; 48]));
        let [table_there, into] = [&there, &gradient].map(|array| Slice { tokens: 0..4, rows: array.all() });
        gpu().run(&[
            sizes.forward(gpu(), &inputs, &table_there, None, residual.all()),
            Embedding::clear(gpu(), gradient.all()),
            sizes.backward(gpu(), &inputs, residual.all(), &into),
        ]);
        let row = |token: u32| &table[token as usize * 12..][..12];
        assert_eq!(values(&residual, 60), tokens.map(row).concat());
        let times = [2.0, 1.0, 0.0, 2.0];
        let expected: Vec<f32> = table.iter().enumerate().map(|(i, value)| times[i / 12] * value).collect();
        assert_eq!(values(&gradient, 48), expected);
    }
}
