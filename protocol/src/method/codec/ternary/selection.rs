//! Chooses the values of a chunk that the ternary codec keeps. An encoded mean is replicated, so the choice must never change.

use crate::method::codec::largest::Largest;

/// Chooses from one chunk after another, reusing its buffers.
#[derive(Default)]
pub(super) struct Selection {
    largest: Largest,
    /// The positions and the values of the candidates, by ascending position.
    positions: Vec<[u8; 4]>,
    values: Vec<[u8; 4]>,
    /// For each candidate, the complement of its magnitude's bits above its index. Ascending keys put the largest first, and
    /// ties go to the lower index.
    keys: Vec<u64>,
    /// A doubly linked list of the candidates' indices plus one. Zero marks both ends.
    links: Vec<[u16; 2]>,
    kept: Vec<u16>,
    /// The number of values that fitted last time. The chunks of a tensor are similar.
    fitting: usize,
}

fn key(index: usize, value: [u8; 4]) -> u64 {
    u64::from(!u32::from_le_bytes(value) & 0x7fff_ffff) << 16 | index as u64
}

fn magnitude_of(key: u64) -> f32 {
    f32::from_bits(!(key >> 16) as u32 & 0x7fff_ffff)
}

impl Selection {
    /// The magnitude and the ascending positions that minimize the error within `bits` bits. `None` if a value is not finite.
    pub(super) fn choose(&mut self, chunk: &[f32], rice: usize, bits: usize) -> Option<(f32, &[u16])> {
        let most = (bits / (rice + 2)).clamp(1, chunk.len());
        for least in [most.min(self.fitting + self.fitting / 32 + 3), most] {
            self.rank(chunk, least);
            self.fitting = self.fit(rice, bits);
            if self.fitting < self.keys.len() || self.fitting >= most {
                break;
            }
        }
        magnitude_of(self.keys[0]).is_finite().then_some(())?;
        // k values of mean magnitude m take k m^2 off the squared error.
        let (mut sum, mut gain, mut magnitude, mut end) = (0.0, 0.0, 0.0, 0);
        for (count, key) in (1_u32..).zip(&self.keys[..self.fitting]) {
            sum += f64::from(magnitude_of(*key));
            let mean = sum / f64::from(count);
            if sum * mean > gain {
                (gain, magnitude, end) = (sum * mean, mean, key + 1);
            }
        }
        self.kept.resize(self.values.len(), 0);
        let mut count = 0;
        for (index, (position, value)) in self.positions.iter().zip(&self.values).enumerate() {
            self.kept[count] = u32::from_le_bytes(*position) as u16;
            count += usize::from(key(index, *value) < end);
        }
        Some((magnitude as f32, &self.kept[..count]))
    }

    /// Makes `least` or a few more of the largest values the candidates, and sorts their keys.
    fn rank(&mut self, chunk: &[f32], least: usize) {
        let Selection { largest, positions, values, keys, .. } = self;
        let room = chunk.len().min(least + least / 16 + 16);
        positions.resize(room, [0; 4]);
        values.resize(room, [0; 4]);
        let count = largest.choose_some(chunk, least, positions, values);
        values.truncate(count);
        keys.clear();
        keys.extend(values.iter().enumerate().map(|(index, value)| key(index, *value)));
        keys.sort_unstable();
    }

    /// How many candidates, from the largest on, can be coded in `bits` bits. One more never makes the code shorter.
    fn fit(&mut self, rice: usize, bits: usize) -> usize {
        let Selection { positions, keys, links, .. } = self;
        let end_of = |link: u16| {
            link.checked_sub(1).map_or(0, |index| u32::from_le_bytes(positions[usize::from(index)]) + 1)
        };
        let cost =
            |before: u16, after: u16| ((end_of(after) - end_of(before) - 1) as usize >> rice) + rice + 2;
        let (mut count, last) = (keys.len(), keys.len() as u16);
        let mut length: usize = (0..last).map(|before| cost(before, before + 1)).sum();
        links.clear();
        links.extend((0..=last).map(|own| [own.saturating_sub(1), if own == last { 0 } else { own + 1 }]));
        while length > bits {
            count -= 1;
            let own = keys[count] as u16 + 1;
            let [before, after] = links[usize::from(own)];
            length -= cost(before, own);
            if after != 0 {
                length = length + cost(before, after) - cost(own, after);
            }
            (links[usize::from(before)][1], links[usize::from(after)][0]) = (after, before);
        }
        count
    }
}
