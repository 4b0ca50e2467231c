//! The argument structs of earlier releases, which programs parse or build with literals.
//!
//! They are frozen: they never gain a field, and the program does not parse with them. Each converts into the options of
//! the [command tree](super::tree), whose newer flags then have their defaults. A command that has not gained a flag since
//! its release shares one struct with the tree.

/// Implements [`Frozen`] field by field. A field after `;` is optional in the tree, and has this default here.
macro_rules! frozen {
    ($released:ty => $options:ty: $($field:ident),* $(; $optional:ident = $default:expr)*) => {
        impl Frozen<$options> for $released {
            fn of(options: &$options) -> Self {
                Self {
                    $($field: Frozen::of(&options.$field),)*
                    $($optional: options.$optional.clone().unwrap_or_else(|| $default.into()),)*
                }
            }

            fn write_to(&self, options: &mut $options) {
                $(self.$field.write_to(&mut options.$field);)*
                $(if options.$optional.is_some() || self.$optional != $default {
                    options.$optional = Some(self.$optional.clone());
                })*
            }
        }
    };
}

mod command;
mod creating;
mod others;
mod shared;

pub use command::{Arguments, Command, Invocation, run};
pub use creating::{DemoArguments, NewArguments, PlanArguments, TableArguments, run_demo};
pub use others::{
    BenchArguments, EvalArguments, ExportArguments, InviteArguments, JoinArguments, MembersArguments,
    PredictArguments, RunArguments, SampleArguments,
};
pub use shared::{NetworkArguments, PrivacyArguments, typed};

/// A released value that holds a part of these `Options`.
trait Frozen<Options> {
    /// The part that it has fields for.
    fn of(options: &Options) -> Self;

    /// Replaces that part.
    fn write_to(&self, options: &mut Options);
}

impl<T: Clone> Frozen<T> for T {
    fn of(value: &T) -> T {
        value.clone()
    }

    fn write_to(&self, value: &mut T) {
        value.clone_from(self);
    }
}

/// The options with the released values, and the defaults of all newer flags.
fn convert<Options: Default>(released: &impl Frozen<Options>) -> Options {
    let mut options = Options::default();
    released.write_to(&mut options);
    options
}
