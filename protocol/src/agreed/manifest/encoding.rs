//! The binary and serde forms of a manifest, which have its extensions as a field of their own.
//!
//! On the wire the list follows the rules and precedes everything else. An extension can therefore announce a model, method
//! or codec that an older release could not decode.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{
    Admission, Data, DataFile, DeadlineBounds, EXTENSIBLE_RULES, Extensions, Manifest, Origin, Pacing,
    Training, text,
};
use crate::agreed::committee::Committee;
use crate::basics::identity::Hash;
use crate::basics::quantity::field;
use crate::basics::time::Span;
use crate::basics::wire::extensions;
use crate::method::{Clip, Combine, Method};
use crate::model::Model;

#[derive(Serialize, Deserialize)]
#[serde(rename = "Manifest", deny_unknown_fields)]
pub(super) struct TextForm {
    name: String,
    #[serde(default = "text::rules")]
    rules: u32,
    model: Model,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tokenizer: Option<DataFile>,
    #[serde(with = "text::seed")]
    seed: [u8; 32],
    #[serde(default)]
    genesis: Hash,
    #[serde(default, skip_serializing_if = "Origin::is_seed")]
    origin: Origin,
    #[serde(default = "text::init_scale")]
    init_scale: f32,
    method: Method,
    training: Training,
    #[serde(default)]
    pacing: Pacing,
    #[serde(with = "text::CommitteeForm")]
    committee: Committee,
    admission: Admission,
    data: Data,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "field::count")]
    stop_at: Option<u64>,
    #[serde(default)]
    deadline: DeadlineBounds,
    #[serde(with = "text::span", default = "text::heartbeat")]
    heartbeat: Span,
    #[serde(default = "text::max_lag")]
    max_lag: u32,
    #[serde(default = "text::max_contributors")]
    max_contributors: u16,
    #[serde(default = "text::snapshot_every")]
    snapshot_every: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    clip: Option<Clip>,
    #[serde(default)]
    combine: Combine,
    #[serde(default = "text::slowest_link", deserialize_with = "field::speed")]
    slowest_link: u64,
    #[serde(default, with = "text::extensions", skip_serializing_if = "text::extensions::are_unused")]
    extensions: Extensions,
}

/// Implements all forms from the order of the fields that follow the list of extensions, before and after the origin.
macro_rules! forms {
    ($($before:ident),*; origin; $($after:ident),*) => {
        impl Encode for Manifest {
            fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
                (&self.name, self.rules).encode(encoder)?;
                if self.rules >= EXTENSIBLE_RULES {
                    extensions::encode(&self.extensions(), encoder)?;
                }
                $(self.$before.encode(encoder)?;)*
                self.origin.plain().encode(encoder)?;
                $(self.$after.encode(encoder)?;)*
                Ok(())
            }
        }

        impl<Context> Decode<Context> for Manifest {
            fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Manifest, DecodeError> {
                let (name, rules): (String, u32) = Decode::decode(decoder)?;
                let has_list = rules >= EXTENSIBLE_RULES;
                let extensions = if has_list { extensions::decode(decoder)? } else { Extensions::default() };
                Ok(Manifest {
                    name,
                    rules,
                    $($before: Decode::decode(decoder)?,)*
                    origin: Origin::decode(decoder)?.with_extensions(extensions),
                    $($after: Decode::decode(decoder)?,)*
                })
            }
        }

        impl From<Manifest> for TextForm {
            fn from(manifest: Manifest) -> TextForm {
                let (origin, extensions) = (manifest.origin.plain().clone(), manifest.extensions());
                let Manifest { name, rules, $($before,)* origin: _, $($after,)* } = manifest;
                TextForm { name, rules, $($before,)* origin, $($after,)* extensions }
            }
        }

        impl From<TextForm> for Manifest {
            fn from(form: TextForm) -> Manifest {
                let TextForm { name, rules, $($before,)* origin, $($after,)* extensions } = form;
                Manifest { name, rules, $($before,)* origin: origin.with_extensions(extensions), $($after,)* }
            }
        }
    };
}

forms! {
    model, tokenizer, seed, genesis;
    origin;
    init_scale, method, training, pacing, committee, admission, data, stop_at, deadline, heartbeat, max_lag,
    max_contributors, snapshot_every, clip, combine, slowest_link
}

bincode::impl_borrow_decode!(Manifest);
