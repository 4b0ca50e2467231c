//! Tests of the crate's public API. They are one program, so that slow tests run in parallel with the others.
//!
//! | module | behaviour |
//! |---|---|
//! | `engine` | determinism across thread counts, checkpoints, errors |
//! | `llama` | the same for the Llama family |
//! | `learning` | both families learn as fast as in PyTorch |
//! | `trainer` | an engine with a text dataset, and sampling |
//! | `classifiers` | tabular models |
//! | `small_gradients` | their gradients against central differences |
//! | `smoothness` | smoothness constants of logistic regressions |
//! | `corpus`, `table` | text and tabular datasets |
//! | `huggingface`, `transformers` | import and export, and losses compared with `transformers` |

mod classifiers;
mod corpus;
mod engine;
mod huggingface;
mod learning;
mod llama;
mod small_gradients;
mod smoothness;
mod table;
mod trainer;
mod transformers;
