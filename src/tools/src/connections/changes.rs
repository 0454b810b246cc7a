//! The destructive commands: those that delete or change something that a cluster already has.
//!
//! Each line of `data/destructive-commands.tsv` has a command, and the flags that together make it
//! destructive. No command is destructive with `--dry-run`.

use super::invocation::Invocation;

const TABLE: &str = include_str!("../../data/destructive-commands.tsv");

fn rows() -> impl Iterator<Item = (&'static str, Vec<String>)> {
    TABLE.lines().map(|line| {
        let (path, flags) = line.split_once('\t').unwrap_or((line, ""));
        let ids = flags.split_whitespace().map(|flag| flag.replace('-', "_"));
        (path, ids.collect())
    })
}

#[doc(hidden)]
impl Invocation {
    pub fn is_destructive(&self) -> bool {
        !self.is_given("dry_run")
            && rows().any(|(path, ids)| path == self.path && ids.iter().all(|id| self.is_given(id)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{command_of, tool_of};

    /// `strandline-commands` has the same test for its own rows.
    #[test]
    fn each_row_of_a_tool_names_a_command_and_its_flags() {
        for (path, ids) in rows().filter(|(path, _)| !path.starts_with("strandline ")) {
            let mut words = path.split(' ');
            let tool = command_of(tool_of(words.next().unwrap()).unwrap());
            let command = words.fold(&tool, |outer, name| outer.find_subcommand(name).unwrap());
            for id in ids {
                let mut arguments = command.get_arguments();
                assert!(arguments.any(|one| one.get_id() == &id), "{path} {id}");
            }
        }
    }
}
