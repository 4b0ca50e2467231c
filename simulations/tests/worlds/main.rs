//! Tests of simulated sessions. Each is named after a behaviour, and all run under all invariant
//! checkers.

mod scenarios;
mod spot_checks; // dishonest contributors in open sessions
mod stalls; // members that do not deliver
mod support;

mod chaos; // peers that keep failing
mod clocks; // that are fast or slow
mod command_line; // `driftless-sim` as it is typed
mod commands; // pause, resume, finish, leave, stop
mod counted_steps; // and how far they move the model
mod crashes; // power cuts between any two outputs
mod decoupled; // slots that do not wait for the slow
mod determinism; // one seed, one trace
mod digits; // CO2 and error feedback
mod dishonest_coordinator; // attacks on secure aggregation
mod ef21; // and what is known of every member's gradient
mod elections;
mod encoded_mean; // voters aggregate, and a swarm spreads the result
mod endings; // stop_at
mod engines; // losses that are not finite, the product's engine
mod fast_voters; // measured links, and the seats that they win
mod federated; // FedCompass: no slots, a coordinator
mod full_disks; // and drivers that wait for space
mod honest_work; // no step is contributed twice
mod invariants; // writes, progress, bounds
mod joining; // late joiners, followers, laggards, sole voters
mod learning; // losses beside what the data allows
mod liars; // an equivocator
mod many_peers; // more peers than can all know each other
mod masked; // sums of what nobody can read
mod measurements; // durations, traces, lies about values, and what a summary says
mod memory_faults;
mod minimum; // of sites, also after the start
mod named_methods; // scenarios that use the presets of `new`
mod nat; // who can be dialled, and who cannot
mod network; // jitter, loss, partitions, slow links
mod old_copies;
mod one_byte; // batches of steps
mod one_byte_members; // unequal, late and absent members in them
mod overlap; // rounds that hide an exchange
mod own_data; // datasets, splits and pretrained models in scenarios
mod pacing; // slow peers, overrun
mod planned; // bytes that a plan foretells
mod planned_link; // late joiners and slow links at real sizes
mod random_worlds; // what a seed makes up
mod real_files; // natural splits, the final model, and warnings about traces
mod recorded; // a session computed again, and as a scenario
mod recovery; // rollbacks, forks, and voters that switch off
mod speedup;
mod sweeps; // tables, figures and shards
mod textbook; // the paper's loop without a session
mod timed_rounds; // the defaults for several peers, and their speedup
