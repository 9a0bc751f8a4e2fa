//! Prints the findings of `vtq doctor`, `vtq lint` and `vtq status` for a terminal, with equal ones grouped.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use crate::output::{Cell, Output, Table};

/// A finding about one object.
pub(crate) struct Problem {
    /// The severity or the state.
    pub(crate) label: Cell,
    /// Problems are grouped only if this is equal, and their sentences differ at most in quantities.
    pub(crate) kind: String,
    /// A noun and a name, such as `queue orders`.
    pub(crate) object: String,
    pub(crate) sentence: String,
    pub(crate) remedy: Option<String>,
}

impl Problem {
    fn first_number(&self) -> Option<u64> {
        self.sentence.split(' ').find_map(|word| word.parse().ok())
    }

    fn noun_and_name(&self) -> (&str, &str) {
        self.object.split_once(' ').unwrap_or(("", &self.object))
    }
}

/// Prints the largest problem of each group, the other objects that have it, and the advice.
pub(crate) fn print(output: Output, problems: &[Problem]) -> anyhow::Result<()> {
    let mut groups = group(problems);
    for group in &mut groups {
        group.sort_by_key(|problem| Reverse(problem.first_number()));
    }
    let mut table = Table::new([]);
    for group in &groups {
        let (first, others) = (group[0], &group[1..]);
        table.row([first.label.clone(), Cell::text(format!("{}: {}", first.object, first.sentence))]);
        let mut lines = Vec::new();
        if !others.is_empty() {
            let names: Vec<_> = others.iter().map(|other| other.noun_and_name().1).collect();
            lines.push(Cell::text(format!("Also affects {} more: {}", names.len(), names.join(", "))));
        }
        let remedies = remedies(group);
        let (instructions, commands): (Vec<_>, Vec<_>) = remedies.iter().map(|remedy| split(remedy)).unzip();
        lines.extend(merge(&instructions).map(Cell::text));
        lines.extend(distinct(commands).map(Cell::whole));
        for line in lines {
            table.row([Cell::text(""), line]);
        }
    }
    output.table(table)?;
    if groups.len() < problems.len() {
        output.line("Use --wide for each finding separately.")?;
    }
    Ok(())
}

/// Joins similar instructions, with each sentence once.
fn merge(instructions: &[&str]) -> Option<String> {
    let mut sentences: Vec<_> =
        instructions.iter().flat_map(|text| text.trim_end().split(". ").enumerate()).collect();
    sentences.sort_by_key(|(position, _)| *position);
    let sentences: Vec<_> = distinct(sentences.into_iter().map(|(_, sentence)| sentence).collect()).collect();
    (!sentences.is_empty()).then(|| sentences.join(". "))
}

fn distinct(texts: Vec<&str>) -> impl Iterator<Item = &str> {
    let mut seen = HashSet::from([""]);
    texts.into_iter().filter(move |text| seen.insert(text))
}

fn group(problems: &[Problem]) -> Vec<Vec<&Problem>> {
    let mut groups: Vec<Vec<&Problem>> = Vec::new();
    let mut positions = HashMap::new();
    for problem in problems {
        let key = (&problem.kind, problem.noun_and_name().0, without_quantities(&problem.sentence));
        let position = *positions.entry(key).or_insert_with(|| {
            groups.push(Vec::new());
            groups.len() - 1
        });
        groups[position].push(problem);
    }
    groups
}

/// Returns the words of a sentence, except for times, numbers and the unit after each number.
fn without_quantities(sentence: &str) -> Vec<&str> {
    let mut follows_number = false;
    let words = sentence.split(' ').filter(|word| {
        let has_digit = word.trim_start_matches('(').starts_with(|first: char| first.is_ascii_digit());
        let is_kept = !has_digit && !follows_number;
        follows_number = has_digit && word.parse::<f64>().is_ok();
        is_kept
    });
    words.collect()
}

/// Returns a single remedy if a group's remedies differ only in the object's name, and otherwise all of them.
fn remedies(group: &[&Problem]) -> Vec<String> {
    let common: Option<HashSet<_>> = group[1..].iter().map(|other| common_remedy(group[0], other)).collect();
    match common {
        Some(common) if common.len() == 1 => common.into_iter().collect(),
        _ => group.iter().filter_map(|problem| problem.remedy.clone()).collect(),
    }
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
    fn shared_sentences_of_instructions_appear_once() {
        assert_eq!(
            merge(&["Start a. Then run: ", "Start b. Then run: "]).unwrap(),
            "Start a. Start b. Then run:"
        );
    }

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
            });
            let expected = match template.contains("vtq.QUEUE") {
                true => problems.iter().filter_map(|problem| problem.remedy.clone()).collect(),
                false => vec![template],
            };

            assert_eq!(remedies(&group(&problems)[0]), expected, "seed {seed}");
        }
    }
}
