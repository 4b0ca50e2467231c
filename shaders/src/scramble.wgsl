// A hash of an index (lowbias32 by Chris Wellons), from which the tuner takes its random numbers.

fn scrambled(index: u32) -> u32 {
    var word = (index ^ (index >> 16u)) * 0x7feb352du;
    word = (word ^ (word >> 15u)) * 0x846ca68bu;
    return word ^ (word >> 16u);
}
