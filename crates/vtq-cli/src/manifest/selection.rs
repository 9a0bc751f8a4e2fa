//! Selects the options, subscriptions and schedules of a manifest that are written.

use vtq::admin::DeclaredObject;

#[derive(Debug)]
pub(crate) enum Selection {
    AllExcept(Vec<DeclaredObject>),
    Only(Vec<DeclaredObject>),
}

impl Default for Selection {
    fn default() -> Self {
        Self::AllExcept(Vec::new())
    }
}

impl Selection {
    pub(super) fn has_option(&self, queue: &str, option: &str) -> bool {
        self.has(|object| object.category == "option" && object.queue == queue && object.name == option)
    }

    pub(super) fn has_subscription(&self, queue: &str, pattern: &str, kind: Option<&str>) -> bool {
        let name = kind.map_or_else(|| pattern.to_owned(), |kind| format!("{pattern} ({kind})"));
        self.has(|object| object.category == "subscription" && object.queue == queue && object.name == name)
    }

    pub(super) fn has_schedule(&self, name: &str) -> bool {
        self.has(|object| object.category == "schedule" && object.name == name)
    }

    fn has(&self, is_it: impl Fn(&DeclaredObject) -> bool) -> bool {
        match self {
            Self::AllExcept(objects) => !objects.iter().any(is_it),
            Self::Only(objects) => objects.iter().any(is_it),
        }
    }
}
