//! Converts the shapes of pretrained language models between the manifest and the engine.

use driftless_compute::{Adapters, DecoderShape, Family, GptShape, LanguageShape, Rope, RopeScaling};
use driftless_protocol::model;

use crate::{gpt, long, short};

pub(crate) fn shape_of(shape: &model::LanguageShape) -> LanguageShape {
    let family = match shape.family {
        model::Family::Gpt(shape) => Family::Gpt(gpt(shape)),
        model::Family::Decoder(shape) => Family::Decoder(decoder(&shape)),
    };
    let adapters = |adapters: model::Adapters| Adapters {
        rank: usize::from(adapters.rank),
        alpha: usize::from(adapters.alpha),
    };
    LanguageShape { family, window: shape.window as usize, adapters: shape.adapters.map(adapters) }
}

pub(crate) fn model_of(shape: &LanguageShape) -> model::LanguageShape {
    let family = match &shape.family {
        Family::Gpt(shape) => model::Family::Gpt(gpt_of(shape)),
        Family::Decoder(shape) => model::Family::Decoder(decoder_of(shape)),
    };
    let adapters =
        |adapters: Adapters| model::Adapters { rank: short(adapters.rank), alpha: short(adapters.alpha) };
    model::LanguageShape { family, window: long(shape.window), adapters: shape.adapters.map(adapters) }
}

pub(crate) fn gpt_of(shape: &GptShape) -> model::GptShape {
    model::GptShape {
        layers: short(shape.layers),
        heads: short(shape.heads),
        width: long(shape.width),
        context: long(shape.context),
        vocabulary: long(shape.vocabulary),
    }
}

fn decoder(shape: &model::DecoderShape) -> DecoderShape {
    let scaling = |scaling| match scaling {
        model::RopeScaling::Linear { factor } => RopeScaling::Linear { factor },
        model::RopeScaling::Llama3 { factor, low, high, original } => {
            RopeScaling::Llama3 { factor, low, high, original: original as usize }
        }
        model::RopeScaling::Partial { channels } => RopeScaling::Partial { channels: channels as usize },
        model::RopeScaling::Yarn { factor, low, high, original, attention } => {
            RopeScaling::Yarn { factor, low, high, original: original as usize, attention }
        }
        model::RopeScaling::LongRope { short, long: longer, original, attention } => {
            RopeScaling::LongRope { short, long: longer, original: original as usize, attention }
        }
    };
    DecoderShape {
        layers: usize::from(shape.layers),
        heads: usize::from(shape.heads),
        kv_heads: usize::from(shape.kv_heads),
        head_width: shape.head_width as usize,
        width: shape.width as usize,
        hidden: shape.hidden as usize,
        context: shape.context as usize,
        vocabulary: shape.vocabulary as usize,
        rope: Rope {
            theta: shape.rope.theta,
            skipped: usize::from(shape.rope.skipped),
            scaling: shape.rope.scaling.map(scaling),
        },
        epsilon: shape.epsilon,
        tied: shape.tied,
        biases: shape.biases,
        head_norms: shape.head_norms,
        sliding: shape.sliding.map(|sliding| sliding as usize),
    }
}

fn decoder_of(shape: &DecoderShape) -> model::DecoderShape {
    let scaling = |scaling| match scaling {
        RopeScaling::Linear { factor } => model::RopeScaling::Linear { factor },
        RopeScaling::Llama3 { factor, low, high, original } => {
            model::RopeScaling::Llama3 { factor, low, high, original: long(original) }
        }
        RopeScaling::Partial { channels } => model::RopeScaling::Partial { channels: long(channels) },
        RopeScaling::Yarn { factor, low, high, original, attention } => {
            model::RopeScaling::Yarn { factor, low, high, original: long(original), attention }
        }
        RopeScaling::LongRope { short, long: longer, original, attention } => {
            model::RopeScaling::LongRope { short, long: longer, original: long(original), attention }
        }
    };
    model::DecoderShape {
        layers: short(shape.layers),
        heads: short(shape.heads),
        kv_heads: short(shape.kv_heads),
        head_width: long(shape.head_width),
        width: long(shape.width),
        hidden: long(shape.hidden),
        context: long(shape.context),
        vocabulary: long(shape.vocabulary),
        rope: model::Rope {
            theta: shape.rope.theta,
            skipped: short(shape.rope.skipped),
            scaling: shape.rope.scaling.map(scaling),
        },
        epsilon: shape.epsilon,
        tied: shape.tied,
        biases: shape.biases,
        head_norms: shape.head_norms,
        sliding: shape.sliding.map(long),
    }
}
