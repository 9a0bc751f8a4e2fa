//! Prints the findings of `vtq doctor`, `vtq lint` and `vtq status` for a terminal, with equal ones grouped.

use std::cmp::Reverse;
use std::time::Duration;

use crate::output::{Cell, Output, Table};

/// A finding about one object.
pub(crate) struct Problem {
    /// The severity or the state.
    pub(crate) label: Cell,
    /// Problems are grouped if this is equal, and their remedies differ at most in the object's name.
    pub(crate) kind: String,
    /// A noun and a name, such as `queue orders`.
    pub(crate) object: String,
    pub(crate) sentence: String,
    pub(crate) remedy: Option<String>,
    /// How long messages have waited, if that is all that sets the problems of this kind apart. A group then shows only
    /// the sentence of its longest wait.
    pub(crate) wait: Option<Duration>,
}

impl Problem {
    fn noun_and_name(&self) -> (&str, &str) {
        self.object.split_once(' ').unwrap_or(("", &self.object))
    }

    /// Whether this problem's sentence makes another problem's sentence in its group unnecessary.
    fn covers(&self, other: &Self) -> bool {
        self.sentence == other.sentence || self.wait.zip(other.wait).is_some_and(|(own, other)| own >= other)
    }
}

/// Problems of one kind, and the remedy for all of them.
struct Group<'a> {
    problems: Vec<&'a Problem>,
    remedy: Option<String>,
}

impl<'a> Group<'a> {
    /// Adds a problem if it belongs to this group, and returns whether it does.
    fn take(&mut self, problem: &'a Problem) -> bool {
        let first = self.problems[0];
        if (&first.kind, first.noun_and_name().0) != (&problem.kind, problem.noun_and_name().0) {
            return false;
        }
        if first.remedy.is_some() || problem.remedy.is_some() {
            let common = common_remedy(first, problem);
            if common.is_none() || self.problems.len() > 1 && common != self.remedy {
                return false;
            }
            self.remedy = common;
        }
        self.problems.push(problem);
        true
    }

    /// Adds each sentence with the other objects that it covers, and then the remedy.
    fn add_to(&self, table: &mut Table) {
        let mut left = self.problems.clone();
        left.sort_by_key(|problem| Reverse(problem.wait));
        while let Some((&first, rest)) = left.split_first() {
            let (covered, others): (Vec<&Problem>, _) = rest.iter().partition(|other| first.covers(other));
            table.row([first.label.clone(), Cell::text(format!("{}: {}", first.object, first.sentence))]);
            if !covered.is_empty() {
                let names: Vec<_> = covered.iter().map(|other| other.noun_and_name().1).collect();
                let also = format!("Also affects {} more: {}", names.len(), names.join(", "));
                table.row([Cell::text(""), Cell::text(also)]);
            }
            left = others;
        }
        let (instruction, command) = split(self.remedy.as_deref().unwrap_or_default());
        if !instruction.is_empty() {
            table.row([Cell::text(""), Cell::text(instruction)]);
        }
        if !command.is_empty() {
            table.row([Cell::text(""), Cell::whole(command)]);
        }
    }
}

/// Prints the problems, with the remedy of each group once.
pub(crate) fn print(output: Output, problems: &[Problem]) -> anyhow::Result<()> {
    let groups = group(problems);
    let mut table = Table::new([]);
    for group in &groups {
        group.add_to(&mut table);
    }
    output.table(table)?;
    if groups.len() < problems.len() {
        output.line("Use --wide for each finding separately.")?;
    }
    Ok(())
}

fn group(problems: &[Problem]) -> Vec<Group<'_>> {
    let mut groups: Vec<Group<'_>> = Vec::new();
    for problem in problems {
        if !groups.iter_mut().any(|group| group.take(problem)) {
            groups.push(Group { problems: vec![problem], remedy: problem.remedy.clone() });
        }
    }
    groups
}

/// Merges two remedies, with a placeholder such as QUEUE where each has its own name. Replacing a name in one remedy
/// would not do, because a queue can be called `worker` or `start`.
fn common_remedy(one: &Problem, other: &Problem) -> Option<String> {
    let ((noun, name), (_, other_name)) = (one.noun_and_name(), other.noun_and_name());
    let is_separator = |character: char| " '\"():".contains(character);
    let mut other_words = other.remedy.as_ref()?.split_inclusive(is_separator);
    let mut common = String::new();
    for word in one.remedy.as_ref()?.split_inclusive(is_separator) {
        let other_word = other_words.next()?;
        if word == other_word {
            common += word;
        } else {
            let rest =
                word.strip_prefix(name).filter(|rest| other_word.strip_prefix(other_name) == Some(rest))?;
            common += &noun.to_uppercase();
            common += rest;
        }
    }
    other_words.next().is_none().then_some(common)
}

/// Splits a remedy into its instruction, which may wrap, and its command or SQL statement. Either can be empty.
fn split(remedy: &str) -> (&str, &str) {
    let is_runnable = |start: &usize| {
        let word = remedy[*start..].split(' ').next().unwrap_or_default();
        word == "vtq" || word.len() > 1 && word.chars().all(|letter| letter.is_ascii_uppercase())
    };
    let mut starts = std::iter::once(0).chain(remedy.match_indices(": ").map(|(at, colon)| at + colon.len()));
    remedy.split_at(starts.find(is_runnable).unwrap_or(remedy.len()))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn placeholder_restores_the_remedy_of_every_queue() {
        let words = ["start", "vtq", "q", "q1", "é", "QUEUE", "'QUEUE'", "QUEUE:", "QUEUE/1", "vtq.QUEUE"];
        for seed in 0..500 {
            let mut random = StdRng::seed_from_u64(seed);
            let template = [(); 5].map(|()| words[random.random_range(0..words.len())]).join(" ");
            let problems = ["start", "q", "q1"].map(|name| Problem {
                label: Cell::text(""),
                kind: String::new(),
                object: format!("queue {name}"),
                sentence: format!("it has {} {name}s", random.random_range(0..99)),
                remedy: Some(template.replace("QUEUE", name)),
                wait: None,
            });
            let expected = match template.contains("vtq.QUEUE") {
                true => problems.iter().filter_map(|problem| problem.remedy.clone()).collect(),
                false => vec![template],
            };

            let remedies: Vec<_> = group(&problems).into_iter().filter_map(|group| group.remedy).collect();
            assert_eq!(remedies, expected, "seed {seed}");
        }
    }
}
