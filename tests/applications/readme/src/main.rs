fn main() {
    unreachable!("tests/applications/check replaces this file with the README's program");
}
