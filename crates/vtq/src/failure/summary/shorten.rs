//! Shortens the errors of a list, so that different ones still look different.

use std::collections::BTreeSet;

/// The words that are kept on each side of a difference.
const CONTEXT: usize = 2;

/// The length from which a word with a digit is an ID, and not a status or an error code.
const ID_LENGTH: usize = 8;

/// How many different errors each text is compared with, so that the time for a long list is linear.
const MAX_COMPARED: usize = 100;

/// Shortens each text to at most `room` characters, with an ellipsis for each omitted part.
///
/// A text keeps its start, and the words at which it first differs from each of the others.
pub fn shorten_errors(texts: &[String], room: usize) -> Vec<String> {
    let all: Vec<Vec<&str>> = texts.iter().map(|text| words(text)).collect();
    let mut seen = BTreeSet::new();
    let is_new = |words: &&Vec<&str>| {
        seen.insert(words.iter().filter(|word| !is_id(word)).copied().collect::<String>())
    };
    let others: Vec<&Vec<&str>> = all.iter().filter(is_new).take(MAX_COMPARED).collect();
    let shorten = |(text, own): (&String, &Vec<&str>)| {
        if text.chars().count() <= room {
            return text.clone();
        }
        let differences = others.iter().filter_map(|other| first_difference(own, other)).collect();
        excerpt(own, &differences, room)
    };
    texts.iter().zip(&all).map(shorten).collect()
}

/// Splits a text after each space, and after the other characters that end a word.
fn words(text: &str) -> Vec<&str> {
    // Chinese and Japanese have no spaces.
    let is_ideograph = |letter: char| ('\u{2e80}'..='\u{9fff}').contains(&letter);
    text.split_inclusive(|letter| " /?&=".contains(letter) || is_ideograph(letter)).collect()
}

/// Returns the position of the first word that differs. Numbers and addresses vary within a cause, so a number counts
/// only if no other word differs, and an ID never does.
fn first_difference(own: &[&str], other: &[&str]) -> Option<usize> {
    let first_except = |is_ignored: &dyn Fn(&str) -> bool| {
        (0..own.len()).find(|&at| !is_ignored(own[at]) && other.get(at) != Some(&own[at]))
    };
    first_except(&is_value).or_else(|| first_except(&is_id))
}

fn is_value(word: &str) -> bool {
    word.contains(|letter: char| letter.is_ascii_digit() || letter == '@')
}

fn is_id(word: &str) -> bool {
    is_value(word) && word.chars().filter(char::is_ascii_alphanumeric).count() >= ID_LENGTH
}

/// Joins the words around the differences, and as many of the first words as fit beside them.
fn excerpt(words: &[&str], differences: &BTreeSet<usize>, room: usize) -> String {
    let around = |&at: &usize| at.saturating_sub(CONTEXT)..words.len().min(at + CONTEXT + 1);
    let fits = |kept: &BTreeSet<usize>| join(words, kept).chars().count() <= room;
    let mut kept = BTreeSet::new();
    for at in [0].into_iter().chain(differences.iter().copied()).chain(differences.iter().flat_map(around)) {
        if kept.insert(at) && !fits(&kept) {
            kept.remove(&at);
        }
    }
    for at in 0..words.len() {
        if kept.insert(at) && !fits(&kept) {
            kept.remove(&at);
            break;
        }
    }
    if kept.is_empty() {
        // The first word alone is too long.
        return words.concat().chars().take(room.saturating_sub(1)).chain(['…']).collect();
    }
    join(words, &kept)
}

fn join(words: &[&str], kept: &BTreeSet<usize>) -> String {
    let mut text = String::new();
    let mut next = 0;
    for &at in kept {
        if at > next {
            text += "… ";
        }
        text += words[at];
        next = at + 1;
    }
    if next < words.len() { format!("{}…", text.trim_end()) } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILLER: &str = "the gateway was asked and then asked again and it said";

    #[test]
    fn single_text_keeps_its_start() {
        assert_eq!(shorten_errors(&[FILLER.to_owned()], 20), ["the gateway was…"]);
        assert_eq!(shorten_errors(&["ä".repeat(9)], 4), ["äää…"]);
        assert_eq!(shorten_errors(&[FILLER.to_owned()], FILLER.len()), [FILLER]);
    }

    #[test]
    fn late_difference_is_kept_although_a_number_differs_earlier() {
        let texts = [format!("order 17: {FILLER} no"), format!("order 18: {FILLER} maybe")];

        assert_eq!(
            shorten_errors(&texts, 30),
            ["order 17: the … it said no", "order 18: the … it said maybe"]
        );
    }

    #[test]
    fn texts_that_differ_in_two_places_or_only_in_a_code_stay_different() {
        let parts = [("card", "500"), ("card", "503"), ("bank", "500"), ("bank", "503")];
        let texts = parts.map(|(what, status)| format!("{FILLER} {what} {FILLER} status {status} {FILLER}"));

        for (text, (what, status)) in shorten_errors(&texts, 70).iter().zip(parts) {
            assert!(text.contains(what) && text.contains(status) && text.chars().count() <= 70, "{text}");
        }
    }
}
