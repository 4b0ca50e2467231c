//! What a method can do. Code outside this module asks these questions instead of naming methods.

use super::codec::Codec;
use super::{Method, OneByte, masking};

/// What members contribute, and when.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Exchange {
    /// Parameter differences after local steps, once per slot.
    Differences,
    /// Corrections of a replicated gradient estimate, once per slot.
    Gradients,
    /// Measurements for every single step.
    Lockstep,
    /// Parameter differences, whenever they are ready.
    Asynchronous,
}

impl Method {
    fn exchange(&self) -> Exchange {
        match self {
            Method::StreamingDiLoCo(_)
            | Method::SparseLoCo(_)
            | Method::TernLoCo(_)
            | Method::Co2(_)
            | Method::FedAdam(_)
            | Method::Newton(_) => Exchange::Differences,
            Method::Ef21(_) => Exchange::Gradients,
            Method::OneByte(_) => Exchange::Lockstep,
            Method::FedCompass(_) => Exchange::Asynchronous,
        }
    }

    /// Whether all members take every step together. A slot is then a batch of steps, and a peer has no state of its own.
    pub fn is_lockstep(&self) -> bool {
        self.exchange() == Exchange::Lockstep
    }

    /// Whether there are no slots, and a coordinator assigns each member's steps and merges updates as they arrive.
    pub fn is_asynchronous(&self) -> bool {
        self.exchange() == Exchange::Asynchronous
    }

    /// Whether members compute gradients at the outer parameters, and never move away from them.
    pub fn sends_gradients(&self) -> bool {
        self.exchange() == Exchange::Gradients
    }

    /// Whether an update is a gradient at the outer parameters, and only the outer step moves those.
    pub fn sums_gradients(&self) -> bool {
        matches!(self, Method::FedAdam(_) | Method::Newton(_))
    }

    /// Whether the same sites fit a regression model to all their rows, in a fixed number of rounds.
    pub fn is_exact(&self) -> bool {
        matches!(self, Method::Newton(_))
    }

    /// Whether members train with an inner optimizer.
    pub fn takes_optimizer_steps(&self) -> bool {
        matches!(self.exchange(), Exchange::Differences | Exchange::Asynchronous)
    }

    /// Whether a slot collects one update of each member after a period of local work.
    pub(crate) fn has_periodic_slots(&self) -> bool {
        matches!(self.exchange(), Exchange::Differences | Exchange::Gradients)
    }

    /// The codec, if a slot averages parameter differences that voters can read.
    pub fn averaged_codec(&self) -> Option<Codec> {
        self.codec().filter(|codec| self.exchange() == Exchange::Differences && *codec != Codec::Masked)
    }

    /// Whether voters can clip the updates of a slot by their norms.
    pub fn allows_clipping(&self) -> bool {
        self.has_periodic_slots() && self.codec() != Some(Codec::Masked) && !self.is_exact()
    }

    /// Whether a site can clip its update and add noise. Nothing that was left out may be carried into the next update.
    pub fn allows_noise(&self) -> bool {
        self.takes_optimizer_steps() && self.feedback().is_none() && !self.is_exact()
    }

    /// Whether the method works with only the sum of whole updates, as secure aggregation requires.
    pub fn allows_masks(&self) -> bool {
        self.sums_gradients()
            || matches!(self, Method::StreamingDiLoCo(method) if method.fragments == 1 && method.feedback.is_none())
    }

    /// Whether FedHyper can adapt its learning rates. It keeps its history where an outer momentum would be.
    pub(crate) fn allows_adaptive_rates(&self) -> bool {
        self.is_asynchronous() || matches!(self, Method::StreamingDiLoCo(method) if method.mu == 0.0)
    }

    /// The most members that can contribute to one slot.
    pub(crate) fn most_contributors(&self) -> u16 {
        match self.codec() {
            Some(Codec::Masked) => masking::MOST_WITH_SHARES as u16,
            _ => self.one_byte().map_or(u16::MAX, OneByte::most_contributors),
        }
    }

    /// Sets the number of fragments. Returns whether the method can cut the parameters into fragments.
    pub fn set_fragments(&mut self, fragments: u16) -> bool {
        match self {
            Method::StreamingDiLoCo(method) => method.fragments = fragments,
            Method::TernLoCo(method) => method.fragments = fragments,
            Method::SparseLoCo(_)
            | Method::Co2(_)
            | Method::Ef21(_)
            | Method::OneByte(_)
            | Method::FedCompass(_)
            | Method::FedAdam(_)
            | Method::Newton(_) => return false,
        }
        true
    }

    /// The outer learning rate and momentum, if the outer step is Nesterov's.
    pub fn nesterov_mut(&mut self) -> Option<(&mut f32, &mut f32)> {
        if let Method::StreamingDiLoCo(method) = self {
            Some((&mut method.eta, &mut method.mu))
        } else {
            None
        }
    }

    /// The learning rate, if the method has its own in place of the inner optimizer's.
    pub fn learning_rate_mut(&mut self) -> Option<&mut f32> {
        if let Method::OneByte(method) = self { Some(&mut method.rate) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreed::manifest::Manifest;
    use crate::method::MethodName;

    fn names(has: fn(&Method) -> bool) -> String {
        let method = |name| Manifest::preset("gpt:tiny").unwrap().with_method(name).method;
        let names = MethodName::ALL.into_iter().filter(|name| has(&method(*name)));
        names.map(MethodName::as_str).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_named_methods_have_the_capabilities_of_their_papers() {
        assert_eq!(names(Method::is_lockstep), "spsa fzoo");
        assert_eq!(names(Method::is_asynchronous), "fedcompass");
        assert_eq!(names(Method::sends_gradients), "ef21");
        assert_eq!(names(|method| !method.takes_optimizer_steps()), "ef21 spsa fzoo");
        assert_eq!(names(|method| !method.allows_clipping()), "spsa fzoo fedcompass");
        assert_eq!(names(Method::allows_noise), "streaming-diloco muloco co2 fedcompass fedavg");
        assert_eq!(names(Method::allows_masks), "fedavg");
        assert_eq!(names(Method::allows_adaptive_rates), "fedcompass fedavg");
    }
}
