//! The stored layouts of a manifest. In binary and in TOML, its extensions are a list of named entries beside the fixed fields.
//!
//! On the wire the list follows the rules and precedes everything else. An extension can therefore announce a model, method
//! or codec that an older release could not decode.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::fields::Extensions;
use super::{
    Admission, Data, DataFile, DeadlineBounds, EXTENSIBLE_RULES, Manifest, Origin, Pacing, Preset, Training,
    text,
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
pub(super) struct Stored {
    pub name: String,
    #[serde(default = "text::rules")]
    pub rules: u32,
    pub model: Model,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tokenizer: Option<DataFile>,
    #[serde(with = "text::seed")]
    pub seed: [u8; 32],
    #[serde(default)]
    pub genesis: Hash,
    #[serde(default, skip_serializing_if = "Origin::is_seed")]
    pub origin: Origin,
    #[serde(default = "text::init_scale")]
    pub init_scale: f32,
    pub method: Method,
    pub training: Training,
    #[serde(default)]
    pub pacing: Pacing,
    #[serde(with = "text::CommitteeForm")]
    pub committee: Committee,
    pub admission: Admission,
    pub data: Data,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "field::count")]
    pub stop_at: Option<u64>,
    #[serde(default)]
    pub deadline: DeadlineBounds,
    #[serde(with = "text::span", default = "text::heartbeat")]
    pub heartbeat: Span,
    #[serde(default = "text::max_lag")]
    pub max_lag: u32,
    #[serde(default = "text::max_contributors")]
    pub max_contributors: u16,
    #[serde(default = "text::snapshot_every")]
    pub snapshot_every: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clip: Option<Clip>,
    #[serde(default)]
    pub combine: Combine,
    #[serde(default = "text::slowest_link", deserialize_with = "field::speed")]
    pub slowest_link: u64,
    #[serde(default, with = "text::extensions", skip_serializing_if = "text::extensions::are_unused")]
    pub extensions: Extensions,
}

/// Declares [`Manifest`] from its two lists of fields, with the conversions from and to [`Stored`].
macro_rules! manifest {
    (
        { $($(#[doc = $about:literal])* pub $fixed:ident: $fixed_type:ty,)* }
        { $($(#[doc = $doc:literal])* #[since $since:tt] pub $name:ident: $type:ty,)* }
    ) => {
        use serde::{Deserialize, Serialize};

        use super::encoding::Stored;
        use crate::basics::wire::extensions::{Extensible, Field, Version};

        /// The configuration of a session.
        #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
        #[serde(from = "Stored", into = "Stored")]
        pub struct Manifest {
            $($(#[doc = $about])* pub $fixed: $fixed_type,)*
            $($(#[doc = $doc])* pub $name: $type,)*
        }

        #[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub(super) struct Extensions {
            $($name: $type,)*
        }

        impl Extensible for Extensions {
            fn fields(&mut self) -> Vec<Field<'_>> {
                vec![$(Field { name: stringify!($name), since: Version $since, value: &mut self.$name },)*]
            }
        }

        impl Manifest {
            /// Whether any field that needs rules 7 is in use.
            pub(super) fn has_extensions(&self) -> bool {
                $(self.$name != <$type>::default())||*
            }
        }

        impl From<Manifest> for Stored {
            fn from(Manifest { $($fixed,)* $($name,)* }: Manifest) -> Stored {
                Stored { $($fixed,)* extensions: Extensions { $($name,)* } }
            }
        }

        impl From<Stored> for Manifest {
            fn from(Stored { $($fixed,)* extensions: Extensions { $($name,)* } }: Stored) -> Manifest {
                Manifest { $($fixed,)* $($name,)* }
            }
        }
    };
}
pub(super) use manifest;

/// Implements the binary form from the order of the fields that follow the list of extensions.
macro_rules! binary_form {
    ($($field:ident),*) => {
        impl Encode for Manifest {
            fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
                let stored = Stored::from(self.clone());
                (&stored.name, stored.rules).encode(encoder)?;
                if stored.rules >= EXTENSIBLE_RULES {
                    extensions::encode(stored.extensions, encoder)?;
                }
                $(stored.$field.encode(encoder)?;)*
                Ok(())
            }
        }

        impl<Context> Decode<Context> for Manifest {
            fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Manifest, DecodeError> {
                let (name, rules): (String, u32) = Decode::decode(decoder)?;
                let has_list = rules >= EXTENSIBLE_RULES;
                let extensions = if has_list { extensions::decode(decoder)? } else { Extensions::default() };
                Ok(Stored { name, rules, extensions, $($field: Decode::decode(decoder)?,)* }.into())
            }
        }
    };
}

binary_form! {
    model, tokenizer, seed, genesis, origin, init_scale, method, training, pacing, committee, admission, data, stop_at,
    deadline, heartbeat, max_lag, max_contributors, snapshot_every, clip, combine, slowest_link
}

bincode::impl_borrow_decode!(Manifest);

impl Manifest {
    /// A manifest with the values that a TOML file may leave out. It is open, and has no name and a seed of zero.
    pub(super) fn with_defaults(
        Preset { model, method, training }: Preset,
        committee: Committee,
        data: Data,
    ) -> Manifest {
        Manifest::from(Stored {
            name: String::new(),
            rules: text::rules(),
            model,
            tokenizer: None,
            seed: [0; 32],
            genesis: Hash::default(),
            origin: Origin::Seed,
            init_scale: text::init_scale(),
            method,
            training,
            pacing: Pacing::Uniform,
            committee,
            admission: Admission::Open,
            data,
            stop_at: None,
            deadline: DeadlineBounds::default(),
            heartbeat: text::heartbeat(),
            max_lag: text::max_lag(),
            max_contributors: text::max_contributors(),
            snapshot_every: text::snapshot_every(),
            clip: None,
            combine: Combine::Mean,
            slowest_link: text::slowest_link(),
            extensions: Extensions::default(),
        })
    }
}
