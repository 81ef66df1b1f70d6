//! Fault injection for the on-disk log: crashes, I/O errors and corruption at every point of a fixed history.
//!
//! | file | contents |
//! | --- | --- |
//! | `recorder` | journals every file operation, and reconstructs the files after a crash at any point |
//! | `history` | the writes: appends, conflicts, votes, local snapshots and snapshots from a leader |
//! | `crashes` | a crash at every point |
//! | `write_errors` | an I/O error at every point |
//! | `damage` | bit flips, and truncated or missing files |

mod crashes;
mod damage;
mod history;
mod recorder;
mod write_errors;
