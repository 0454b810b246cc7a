//! An option that the chosen action would ignore is rejected, or gets a warning if it cannot mislead.
//!
//! Each line of `data/option-rules.tsv` has a tool, a kind, options, and for two kinds further options:
//!
//! | kind | meaning |
//! |---|---|
//! | `actions` | the other rules apply once exactly one of these is given; the tool reports the lack of one |
//! | `reject`, `warn` | each of the options needs one of the further options |
//! | `alone` | at most one of the options may be given |
//! | `free` | the options suit every action, or the tool checks them itself |

use clap::parser::ValueSource;

use crate::failure::warn;

const TABLE: &str = include_str!("../data/option-rules.tsv");

struct Rule {
    kind: &'static str,
    options: Vec<&'static str>,
    needed: Vec<&'static str>,
}

fn rules(tool: &str) -> impl Iterator<Item = Rule> {
    TABLE.lines().filter_map(move |line| {
        let mut cells = line.strip_prefix(tool)?.strip_prefix('\t')?.split('\t');
        Some(Rule {
            kind: cells.next()?,
            options: cells.next()?.split(' ').collect(),
            needed: cells.flat_map(|cell| cell.split(' ')).collect(),
        })
    })
}

pub fn check(command: &clap::Command, matches: &clap::ArgMatches) -> Result<(), String> {
    let is_given = |long: &&str| {
        let mut arguments = command.get_arguments();
        let found = arguments.find(|argument| argument.get_long() == Some(long));
        found.and_then(|argument| matches.value_source(argument.get_id().as_str()))
            == Some(ValueSource::CommandLine)
    };
    for mut rule in rules(command.get_name()) {
        rule.options.retain(is_given);
        let lacks_needed = !rule.needed.iter().any(is_given);
        let needed = rule.needed.join(" or --");
        match (rule.kind, &rule.options[..]) {
            ("actions", [] | [_, _, ..]) => break,
            ("alone", [one, other, ..]) => {
                return Err(format!(
                    "Option --{one} can't be used with option --{other}"
                ));
            }
            ("reject", [option, ..]) if lacks_needed => {
                return Err(format!(
                    "Option --{option} can only be used with --{needed}"
                ));
            }
            ("warn", options) if lacks_needed => {
                for option in options {
                    warn(&format!("--{option} has no effect without --{needed}"));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{TOOLS, command_of};

    #[test]
    fn the_rules_of_a_tool_with_actions_name_exactly_its_options() {
        for tool in TOOLS
            .into_iter()
            .filter(|tool| rules(tool).next().is_some())
        {
            assert_eq!(rules(tool).next().unwrap().kind, "actions");
            let mut named: BTreeSet<_> = rules(tool)
                .flat_map(|rule| [rule.options, rule.needed].concat())
                .collect();
            named.extend(["bootstrap-server", "command-config", "connection"]);
            let command = command_of(tool);
            assert_eq!(
                named,
                command
                    .get_arguments()
                    .filter_map(clap::Arg::get_long)
                    .collect(),
                "{tool}"
            );
        }
    }
}
