//! Runs the example that README.md links to.

#[path = "../../../../examples/embedded.rs"]
mod example;

#[test]
fn the_embedded_example_runs() {
    example::main().expect("the example");
}
