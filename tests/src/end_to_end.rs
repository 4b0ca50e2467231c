//! End-to-end tests of what a user does, with real processes of the `driftless` program.
//!
//! | module | behaviour |
//! |---|---|
//! | `absences` | a pause outlasts a restart; `serve` gives the final model to a member that missed the end |
//! | `adapters` | LoRA fine-tuning on chat data with two processes |
//! | `foreign_formats` | models and datasets saved by other programs |
//! | `chat` | a base model learns to end its answers; a model that does not fit is refused early |
//! | `measurements` | short runs of `driftless-measure`: an outage, homes, many peers |
//! | `demo` | several peers end with one state; its folders are of use afterwards |
//! | `demo_faults` | a peer is killed; the demo is killed; Ctrl-C; a peer keeps failing |
//! | `devices` | CPUs and GPUs train one model; GPUs are listed; a crashing driver costs one start |
//! | `joining` | a fifth process joins a running session by the invitation alone |
//! | `bootstrap_nodes` | bootstrap nodes list open sessions and relay; two of three may fail |
//! | `elected` | a committee grows from its creator and continues without it |
//! | `large` | a large dataset is fetched shard by shard; a large model's checkpoint is streamed |
//! | `life_cycle` | `new`, the local socket, stop, `run`, `leave` |
//! | `help` | the help uses standard terms; the earlier spellings of options still work |
//! | `sites` | three sites train on private tables; a table moves; a manifest names another creator |
//! | `sole_voter` | a sole-voter session: a member dies, the creator restarts on its port, and the member returns |
//! | `succession` | `new --from` a session whose creator is gone: training continues, and the parent is recorded |
//! | `models` | `export`, `import`, `new --from` |
//! | `fine_tuning` | four processes fine-tune an imported model with one byte per sample |
//! | `fuzz_targets` | no process: every fuzz target has a body, and every body a target |
//! | `invitations` | `revoke` reports what happened; a single-use invitation stays used |
//! | `new_flags` | each flag of `new` with each source; `--seed` |
//! | `outputs` | no command overwrites its input or leaves a partial output |
//! | `plan` | `plan` compares methods; `new` founds nothing that does not fit |
//! | `privacy` | `--private`, privacy budgets, `audit`, and the terms that a joiner requires |
//! | `private_data` | two sites train on texts that stay where they are |
//! | `reach` | an open port publishes no session unasked, and the commands agree on who can reach a node |
//! | `real_and_simulated` | the simulator makes the bits of four processes again, from their chain alone |
//! | `releases` | the data folders that each release wrote are verified, read, exported and continued |
//! | `restricted_networks` | sites with only TCP, a proxy or another IP version; a creator with Docker bridges |
//! | `same_settings` | `plan`, `new` and the simulator describe one session, whose default length fits its data |
//! | `fedcompass` | FedCompass: sites of any speed, a coordinator that is killed |
//! | `two_machines` | an invitation lets another machine in, whatever is between them; who moved or was away comes back |
//! | `volunteers` | consent, limits, several sessions, credit, the dashboard, the service, `doctor`, and an organizer's changes |
//! | `waiting` | whoever does not train is told why: a member's invitation, a slow line, a download |
//! | `whole_job` | friends get a model from the Hub, a cache or each other; the creator waits for them; a job continues |
//! | `unread_output` | output that nobody reads stops neither the session nor SIGTERM |
//! | `verify` | a run is checked from its folders; one wrong byte anywhere is found |
//! | `bad_input` | every wrong file, word and port has an error of its own |
//! | `documents` | their commands run; their links and paths exist; the README's figures are the manual's |
//! | `terminal` | output that is lost, a hang-up, commands to paste, units |
//! | `workspace` | no process: who may depend on whom, licences, versions |

#![allow(unreachable_pub, reason = "a program has no public API")]

mod absences;
mod adapters;
mod bad_input;
mod bootstrap_nodes;
mod chat;
mod demo;
mod demo_faults;
mod devices;
mod documents;
mod elected;
mod encoded_mean; // large sessions, and the planner's defaults
mod fedcompass;
mod fine_tuning;
mod foreign_formats;
mod fuzz_targets;
mod help;
mod invitations;
mod joining;
mod large;
mod life_cycle;
mod measurements;
mod models;
mod new_flags;
mod outputs;
mod plan;
mod privacy;
mod private_data;
mod reach;
mod real_and_simulated;
mod releases;
mod restricted_networks;
mod same_settings;
mod sites;
mod sole_voter;
mod succession;
mod terminal;
mod two_machines;
#[cfg(target_os = "linux")]
mod unread_output;
mod verify;
mod volunteers;
mod waiting;
mod whole_job;
mod workspace;
