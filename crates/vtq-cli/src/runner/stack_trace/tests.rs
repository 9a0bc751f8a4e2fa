use super::super::run_result::MAX_MESSAGE_CHARS;
use super::*;

/// Returns the error class (or `-`) and the message found in a text.
fn found(text: &str) -> (String, String) {
    let mut finder = Finder::default();
    text.lines().for_each(|line| finder.line(line));
    let cause = finder.cause().expect("something was said");
    (cause.class.unwrap_or_else(|| "-".into()), cause.message)
}

fn assert_found(language: &str, text: &str, class: &str, message: &str) {
    assert_eq!(found(text), (class.into(), message.into()), "{language}:\n{text}");
}

#[test]
fn python() {
    let trace = "Traceback (most recent call last):\n  File \"/app/handle.py\", line 9, in <module>\n    main()\n    \
                 ~~~~^^\n  File \"/app/handle.py\", line 5, in main\n    charge(order[\"id\"])\n           \
                 ~~~~~^^^^^^\nKeyError: 'id'";
    assert_found("a missing key", trace, "KeyError", "'id'");

    let chain = "Traceback (most recent call last):\n  File \"x.py\", line 2, in f\n    int('a')\nValueError: \
                 invalid literal\n\nThe above exception was the direct cause of the following exception:\n\n\
                 Traceback (most recent call last):\n  File \"x.py\", line 6, in <module>\n    f()\n\
                 __main__.Refused: order 7";
    assert_found("a type of its own", chain, "Refused", "order 7");

    let syntax = "  File \"/app/x.py\", line 1\n    print(\n         ^\nSyntaxError: '(' was never closed";
    assert_found("a script that does not parse", syntax, "SyntaxError", "'(' was never closed");

    let bare = "Traceback (most recent call last):\n  File \"x.py\", line 1, in <module>\n    assert 0\nAssertionError";
    assert_found("no text", bare, "AssertionError", "AssertionError");

    let shutdown = format!(
        "{trace}\nException ignored in: <function Pool.__del__ at 0x7f>\nTraceback (most recent call last):\n  \
         File \"pool.py\", line 3, in __del__\nAttributeError: _lock"
    );
    assert_found("noise at the end", &shutdown, "KeyError", "'id'");

    let group = "  + Exception Group Traceback (most recent call last):\n  |   File \"x.py\", line 1, in <module>\n  \
                 | ExceptionGroup: unhandled errors in a TaskGroup (1 sub-exception)\n  +-+---------------- 1 \
                 ----------------\n    | Traceback (most recent call last):\n    |   File \"x.py\", line 4, in job\n    \
                 | TimeoutError: no answer\n    +------------------------------------";
    assert_found("a group", group, "TimeoutError", "no answer");
}

#[test]
fn java() {
    let plain = "12:00:01.123 [main] INFO com.acme.Handler - order 7\nException in thread \"main\" \
                 java.lang.IllegalStateException: card declined\n\tat com.acme.Handler.charge(Handler.java:42)\n\tat \
                 com.acme.Handler.main(Handler.java:12)";
    assert_found("uncaught", plain, "java.lang.IllegalStateException", "card declined");

    let caused = "Exception in thread \"main\" java.lang.RuntimeException: cannot charge\n\tat \
                  com.acme.Handler.main(Handler.java:12)\nCaused by: java.io.UncheckedIOException: \
                  java.io.IOException: broken\n\tat com.acme.Bank.ask(Bank.java:7)\n\t... 1 more\nCaused by: \
                  java.net.ConnectException: Connection refused\n\tat java.base/sun.nio.ch.Net.connect(Net.java)\n\t... \
                  2 more";
    assert_found("with causes", caused, "java.net.ConnectException", "Connection refused");

    let logged = "2026-01-02 ERROR [main] com.acme.Handler: failed\ncom.acme.CardDeclined: insufficient funds\n\tat \
                  com.acme.Handler.main(Handler.java:12)";
    assert_found("logged, of an own type", logged, "com.acme.CardDeclined", "insufficient funds");

    let lines = "Exception in thread \"main\" java.lang.IllegalStateException: card declined\nReason: funds\n\tat \
                 com.acme.Handler.main(Handler.java:12)";
    assert_found("a text of several lines", lines, "java.lang.IllegalStateException", "card declined");

    let silent = "java.lang.NullPointerException\n\tat com.acme.Handler.main(Handler.java:12)";
    let class = "java.lang.NullPointerException";
    assert_found("no text", silent, class, class);
}

#[test]
fn javascript() {
    let node = "/app/handle.js:3\n  throw new TypeError(\"no id\");\n  ^\n\nTypeError: no id\n    at main \
                (/app/handle.js:3:9)\n    at Object.<anonymous> (/app/handle.js:6:1)\n    at Module._compile \
                (node:internal/modules/cjs/loader:1554:14)\n\nNode.js v22.14.0";
    assert_found("Node", node, "TypeError", "no id");

    let module = "node:internal/modules/cjs/loader:1228\n  throw err;\n  ^\n\nError: Cannot find module 'pg'\nRequire \
                  stack:\n- /app/handle.js\n    at Function._resolveFilename \
                  (node:internal/modules/cjs/loader:1225:15) {\n  code: 'MODULE_NOT_FOUND',\n  requireStack: [ \
                  '/app/handle.js' ]\n}\n\nNode.js v22.14.0";
    assert_found("a missing module", module, "Error", "Cannot find module 'pg'");

    let coded = "TypeError [ERR_INVALID_URL]: Invalid URL\n    at new URL (node:internal/url:797:36) {\n  code: \
                 'ERR_INVALID_URL'\n}";
    assert_found("with a code", coded, "TypeError", "Invalid URL");

    let caused = "TypeError: fetch failed\n    at node:internal/deps/undici/undici:13392:13 {\n  [cause]: Error: connect \
                  ECONNREFUSED 127.0.0.1:1\n      at TCPConnectWrap.afterConnect (node:net:1611:16) {\n    errno: -111,\n    \
                  code: 'ECONNREFUSED'\n  }\n}";
    assert_found("with a cause", caused, "Error", "connect ECONNREFUSED 127.0.0.1:1");

    let rejection = "node:internal/process/promises:394\n      triggerUncaughtException(err, true /* fromPromise */);\n      \
                     ^\n\n[UnhandledPromiseRejection: This error originated either by throwing inside of an async function \
                     without a catch block, or by rejecting a promise which was not handled with .catch(). The promise \
                     rejected with the reason \"no id\".] {\n  code: 'ERR_UNHANDLED_REJECTION'\n}\n\nNode.js v22.14.0";
    assert_found("a rejection", rejection, "UnhandledPromiseRejection", "no id");

    let older = rejection.replace("[Unhandled", "Unhandled").replace("\".]", "\".");
    assert_found("a rejection in Node 20", &older, "UnhandledPromiseRejection", "no id");

    let text = "\n/app/handle.js:8\nthrow \"card declined\"\n^\ncard declined\n(Use `node --trace-uncaught ...` to show \
                where the exception was thrown)\n\nNode.js v20.20.2";
    assert_found("a text", text, "-", "card declined");

    let deno = "error: Uncaught (in promise) TypeError: no id\n    at file:///app/handle.ts:3:9";
    assert_found("Deno", deno, "TypeError", "no id");
}

#[test]
fn ruby() {
    let old = "handle.rb:3:in `charge': undefined method `id' for nil:NilClass (NoMethodError)\n\tfrom \
               handle.rb:6:in `<main>'";
    assert_found("Ruby 3.3", old, "NoMethodError", "undefined method `id' for nil:NilClass");

    let new =
        "handle.rb:3:in 'Object#charge': card declined (Acme::Declined)\n\tfrom handle.rb:6:in '<main>'";
    assert_found("Ruby 3.4", new, "Acme::Declined", "card declined");

    let terminal = "Traceback (most recent call last):\n\t1: from handle.rb:6:in `<main>'\nhandle.rb:3:in `charge': \
                    card declined (RuntimeError)";
    assert_found("Ruby 2.7 on a terminal", terminal, "RuntimeError", "card declined");
}

#[test]
fn go() {
    let runtime = "panic: runtime error: index out of range [5] with length 3\n\ngoroutine 1 [running]:\nmain.main()\n\t\
                   /app/main.go:8 +0x1d\nexit status 2";
    assert_found("the runtime's", runtime, "panic", "runtime error: index out of range [5] with length 3");

    let again = "panic: no id [recovered]\n\tpanic: no id\n\ngoroutine 1 [running]:\nmain.main()\n\t/app/main.go:8 +0x1d";
    assert_found("panicked again", again, "panic", "no id");

    let deadlock =
        "fatal error: all goroutines are asleep - deadlock!\n\ngoroutine 1 [chan receive]:\nmain.main()";
    assert_found("a deadlock", deadlock, "fatal error", "all goroutines are asleep - deadlock!");
}

#[test]
fn rust() {
    let new = "\nthread 'main' (4711) panicked at src/main.rs:2:5:\nno id\nnote: run with `RUST_BACKTRACE=1` environment \
               variable to display a backtrace";
    assert_found("a panic", new, "panic", "no id");

    let old = "thread 'main' panicked at 'no id', src/main.rs:2:5\nnote: run with `RUST_BACKTRACE=1` environment \
               variable to display a backtrace";
    assert_found("a panic before Rust 1.73", old, "panic", "no id");

    let anyhow = "Error: cannot charge\n\nCaused by:\n    0: the bank does not answer\n    1: Connection refused (os \
                  error 111)";
    let message = "cannot charge: the bank does not answer: Connection refused (os error 111)";
    assert_found("an error with causes", anyhow, "Error", message);
}

#[test]
fn php() {
    let uncaught = "PHP Fatal error:  Uncaught Acme\\Declined: card declined in /app/handle.php:3\nStack trace:\n#0 \
                    {main}\n  thrown in /app/handle.php on line 3";
    assert_found("uncaught", uncaught, "Acme\\Declined", "card declined");

    let memory = "PHP Fatal error:  Allowed memory size of 2097152 bytes exhausted (tried to allocate 20480 bytes) in \
                  /app/handle.php on line 3";
    let message = "Allowed memory size of 2097152 bytes exhausted (tried to allocate 20480 bytes)";
    assert_found("out of memory", memory, "Fatal error", message);
}

#[test]
fn dotnet() {
    let nested = "Unhandled exception. System.InvalidOperationException: cannot charge\n ---> \
                  System.Net.Sockets.SocketException (111): Connection refused\n   at Bank.Ask() in \
                  /app/Bank.cs:line 7\n   --- End of inner exception stack trace ---\n   at Program.Main() in \
                  /app/Program.cs:line 5";
    assert_found("with an inner one", nested, "System.Net.Sockets.SocketException", "Connection refused");

    let plain =
        "Unhandled exception. Acme.Declined: card declined\n   at Program.Main() in /app/Program.cs:line 5";
    assert_found("of an own type", plain, "Acme.Declined", "card declined");
}

#[test]
fn others() {
    assert_found("Perl", "card declined at handle.pl line 3, <STDIN> line 1.", "-", "card declined");
    let perl =
        "Can't locate DBI.pm in @INC at x.pl line 1.\nBEGIN failed--compilation aborted at x.pl line 1.";
    assert_found("Perl without a module", perl, "-", "Can't locate DBI.pm in @INC");

    let elixir =
        "** (RuntimeError) card declined\n    handle.exs:1: (file)\n    (elixir 1.17.2) lib/code.ex:1491";
    assert_found("Elixir", elixir, "RuntimeError", "card declined");

    let cpp = "terminate called after throwing an instance of 'std::runtime_error'\n  what():  card declined\nAborted";
    assert_found("C++", cpp, "std::runtime_error", "card declined");

    for line in [
        "sh: 1: nope: not found",
        "/app/handle: 3: nope: not found",
        "bash: line 1: nope: command not found",
        "./handle.sh: line 3: nope: command not found",
        "zsh:1: command not found: nope",
        "sh: nope: not found",
    ] {
        assert_found("a shell", line, "command not found", line);
    }
}

#[test]
fn without_a_stack_trace_the_error_line_or_the_last_line_is_used() {
    let psql = "psql:x.sql:3: ERROR:  relation \"x\" does not exist\nLINE 1: SELECT * FROM x;\n                      ^";
    assert_found("psql", psql, "-", "psql:x.sql:3: ERROR:  relation \"x\" does not exist");
    let usage = "error: unexpected argument '--x' found\n\nUsage: charge [OPTIONS]\n\nFor more information, try '--help'.";
    assert_found("clap", usage, "-", "error: unexpected argument '--x' found");
    let curl = "  % Total    % Received\ncurl: (7) Failed to connect to bank port 443\n---";
    assert_found("curl", curl, "-", "curl: (7) Failed to connect to bank port 443");
    assert_found("a word", "order 7: not found", "-", "order 7: not found");
}

#[test]
fn indented_json_at_the_end_is_the_whole_message() {
    let json = "{\n  \"error\": {\n    \"code\": \"card_declined\",\n    \"type\": \"card_error\"\n  }\n}";

    assert_found("JSON", &format!("charging order 7\n{json}"), "-", json);
    let long = |lines| format!("{{\n{}  \"reason\": \"declined\"\n}}", "  \"item\": 1,\n".repeat(lines));
    assert_found("long JSON", &long(200), "-", &long(200));
    assert_found("very long JSON", &long(2000), "-", "\"reason\": \"declined\"");
    assert_found("a later line", &format!("{json}\ncannot charge"), "-", "cannot charge");
    assert_found("an error line", &format!("error: cannot charge\n{json}"), "-", "error: cannot charge");
}

#[test]
fn later_output_does_not_displace_the_error() {
    let mut finder = Finder::default();
    finder.line("panic: no id");
    for goroutine in 0..100_000 {
        finder.line(&format!("goroutine {goroutine} [select]:"));
    }

    assert_eq!(finder.cause().unwrap().message, "no id");
}

#[test]
fn long_message_is_truncated() {
    let (_, message) = found(&format!("ValueError: {}", "ä".repeat(5000)));

    assert_eq!(message.chars().count(), MAX_MESSAGE_CHARS);
    assert!(message.ends_with("ä…"), "{message}");
}
