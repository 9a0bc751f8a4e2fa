//! `vtq token`: named tokens for the HTTP API and the web UI.

use serde_json::json;
use vtq::admin::Token;

use crate::args::Global;
use crate::args::token::TokenCommand;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, clean};

pub(super) async fn run(global: &Global, output: Output, command: TokenCommand) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    match command {
        TokenCommand::Create(args) => {
            let topics: Vec<&str> = args.topics.iter().map(String::as_str).collect();
            let secret = vtq.create_token_matching(&args.name, &args.scopes, &args.queues, &topics).await?;
            output.result(&secret, &json!({"name": args.name, "secret": secret}))?;
            output.advise("store the secret now: it cannot be shown again");
            Ok(Exit::Done)
        }
        TokenCommand::List => {
            let tokens = vtq.tokens().await?;
            output.with_ages(&vtq).await.list(&tokens, || table(&tokens))?;
            if tokens.is_empty() {
                output.remark("there are no tokens; create one with: vtq token create NAME --scope view");
                return Ok(Exit::Nothing);
            }
            Ok(Exit::Done)
        }
        TokenCommand::Revoke { name } => {
            let is_revoked = vtq.revoke_token(&name).await?;
            if is_revoked {
                tokio::time::sleep(Token::REVOCATION_DELAY).await;
            }
            output.done_or_remark(
                is_revoked,
                &format!("revoked token `{name}`"),
                &format!("token `{}` does not exist", clean(&name)),
                &json!({"name": name, "revoked": is_revoked}),
            )?;
            Ok(if is_revoked { Exit::Done } else { Exit::Nothing })
        }
    }
}

fn table(tokens: &[Token]) -> Table {
    let mut table = Table::new(["name", "scopes", "queues", "topics", "created", "created by"]).spare(&[
        "scopes",
        "queues",
        "topics",
        "created",
        "created by",
    ]);
    for token in tokens {
        let scopes: Vec<&str> = token.scopes.iter().map(|scope| scope.as_str()).collect();
        table.row([
            Cell::text(&token.name),
            Cell::text(scopes.join(",")),
            limit(token.queues.as_deref()),
            limit(token.topics.as_deref()),
            Cell::time(token.created_at),
            Cell::text(&token.created_by),
        ]);
    }
    table
}

fn limit(names: Option<&[String]>) -> Cell {
    match names {
        None => Cell::text("(all)"),
        Some([]) => Cell::text("(none)"),
        Some(names) => Cell::names(names),
    }
}
