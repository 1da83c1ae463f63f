/// A fast hash to compare runs. It is not cryptographic.
#[derive(Debug)]
pub(crate) struct Digest(u64);

impl Digest {
    pub(crate) fn new() -> Self {
        Self(0x243f_6a88_85a3_08d3)
    }

    pub(crate) fn finish(&self) -> u64 {
        self.0 ^ (self.0 >> 31)
    }

    /// Every operation is invertible, so no bit of `word` is lost. The result depends on the order of the words.
    pub(crate) fn word(&mut self, word: u64) {
        let mixed = (self.0 ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = mixed.rotate_left(29).wrapping_add(0x1319_8a2e_0370_7345);
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        self.word(bytes.len() as u64);
        words.iter().for_each(|word| self.word(u64::from_le_bytes(*word)));
        self.word(rest.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)));
    }
}
