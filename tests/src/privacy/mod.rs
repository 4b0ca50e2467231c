//! Private data, privacy budgets, the audit, and what a joiner requires.

mod creating;
