//! Roles for tests of rights.

use super::session::Session;

/// A role of this test's own, which goes with what it owns when [`Role::drop`] is called.
pub(crate) struct Role(String);

impl Role {
    pub(crate) async fn create(s: &Session, kind: &str) -> Self {
        let name = format!("{}_{kind}", s.database());
        s.run(&format!("DROP ROLE IF EXISTS {name}; CREATE ROLE {name} LOGIN")).await;
        Self(name)
    }

    pub(crate) fn name(&self) -> &str {
        &self.0
    }

    pub(crate) async fn drop(self, s: &Session) {
        s.run(&format!("RESET SESSION AUTHORIZATION; DROP OWNED BY {0} CASCADE; DROP ROLE {0}", self.0))
            .await;
    }
}
