//! Holds the house: rules about the source that no compiler checks. Each rule is a file, its list of exceptions lies beside
//! the file, and each exception states a reason.
//!
//! * [`panics`]: an expression that can end the process has a listed reason why nothing from outside reaches it.
//! * [`callers`]: a public function has a caller in production.
//! * [`exports`]: a documented export is listed on purpose, and old names are in `released.rs`.
//! * [`arrows`]: crates depend on each other as listed, and pure crates cannot do I/O.
//! * [`layers`]: a layer of the server uses only the layers below it.
//! * [`borrows`]: the lock of a watch channel is not held while other expressions run.
//! * [`comparisons`]: secrets are compared in constant time.
//! * [`fields`]: a number of a field in CBOR keeps its meaning.
//! * [`formats`]: a name that is part of a format stands in one file.
//! * [`sizes`]: files stay small.
//! * [`limits`]: each bound of `limits.tsv` names a test that exists.
//! * [`links`]: the links of the documents lead somewhere.
//! * [`prose`]: a sentence of a comment or a document names its subject.
//! * [`vocabulary`]: messages, identifiers and comments use Kafka's terms.
//! * [`string_errors`]: no crate gains an error without a type.
//!
//! Rules about single functions, such as the wall clock, spawns and unbounded queues, are Clippy's: see `.clippy.toml`.
//!
//! `UPDATE_TIDY=1 cargo test -p strandline-tidy` rewrites the lists: reasons are kept, lines of code that is
//! gone go, new lines have the reason `TODO`, which the test refuses.

#[cfg(test)]
mod arrows;
#[cfg(test)]
mod borrows;
#[cfg(test)]
mod callers;
#[cfg(test)]
mod comparisons;
#[cfg(test)]
mod exports;
#[cfg(test)]
mod fields;
#[cfg(test)]
mod formats;
#[cfg(test)]
mod layers;
#[cfg(test)]
mod limits;
#[cfg(test)]
mod links;
#[cfg(test)]
mod listing;
#[cfg(test)]
mod panics;
#[cfg(test)]
mod prose;
#[cfg(test)]
mod sizes;
#[cfg(test)]
mod source;
#[cfg(test)]
mod string_errors;
#[cfg(test)]
mod text;
#[cfg(test)]
mod vocabulary;
#[cfg(test)]
mod walk;
