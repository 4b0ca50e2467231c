//! Methods that only programs for earlier releases call. They can be defined only in the crate of their type.

impl super::TrainerEngine {
    /// Always false: a node adds noise outside its engine.
    pub fn is_private(&self) -> bool {
        false
    }

    /// Does nothing. Callers could only ever pass `None`.
    pub fn keep_private(&mut self, _: Option<std::convert::Infallible>) {}
}
