//! Why messages are dead.

/// Why a holder sets a message aside.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// No retry can mend it.
    PermanentFailure,
    /// Its payload cannot be read.
    Undecodable,
    /// A person decided so.
    ByOperator,
}

impl Reason {
    /// All reasons that stand in dead letters, in words: those that a holder gives, and those that vtq finds out by itself.
    const WORDS: [(&'static str, &'static str); 7] = [
        ("attempts_exhausted", "all attempts failed"),
        ("worker_died", "the worker died"),
        ("never_started", "the worker died before it began"),
        ("permanent_failure", "the handler refused it"),
        ("expired", "it expired"),
        ("undecodable", "the handler could not read it"),
        ("by_operator", "moved by hand"),
    ];

    /// All reasons that stand in dead letters: those that a holder gives, and those that vtq finds out by itself.
    pub const NAMES: [&'static str; Self::WORDS.len()] = {
        let mut names = [""; Self::WORDS.len()];
        let mut place = 0;
        while place < names.len() {
            names[place] = Self::WORDS[place].0;
            place += 1;
        }
        names
    };

    /// Returns the reason as it stands in the dead letter's block.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::PermanentFailure => "permanent_failure",
            Self::Undecodable => "undecodable",
            Self::ByOperator => "by_operator",
        }
    }

    /// Returns how a delivery ends for this reason, as `vtq._reasons` has it.
    pub(super) fn outcome(self) -> &'static str {
        match self {
            Self::PermanentFailure => "permanent",
            Self::Undecodable => "undecodable",
            Self::ByOperator => "by_operator",
        }
    }

    /// Describes a dead letter's reason in plain words. An unknown reason, as from a newer vtq, is returned unchanged.
    pub fn in_words(name: &str) -> &str {
        Self::WORDS.iter().find(|(known, _)| *known == name).map_or(name, |(_, words)| words)
    }

    /// Tells whether dead letters of this reason may well die again if nothing but time has passed: neither a failure nor a
    /// deadline brought them there.
    pub fn may_die_again(name: &str) -> bool {
        !matches!(name, "attempts_exhausted" | "expired")
    }

    /// Returns the text that ends the error chain of a failure with this reason.
    pub(super) fn as_cause(self) -> &'static str {
        match self {
            Self::PermanentFailure => "no retry can mend it",
            Self::Undecodable => "the message cannot be read",
            Self::ByOperator => "a person decided so",
        }
    }
}
