//! Tips for the words that people bring from etcdctl, Consul, Redis and the shell.

/// Guessed commands, and the tip for them.
const COMMANDS: [(&str, &str); 14] = [
    ("ls list keys", "to list keys, run `quorate scan PREFIX --keys-only`"),
    ("set write create update", "run `quorate put KEY VALUE`"),
    ("rm delete remove unset", "run `quorate del KEY`"),
    ("read cat", "run `quorate get KEY`"),
    ("kv", "leave out `kv`: the commands are get, put, del, export and load"),
    ("version", "run `quorate --version`"),
    ("info operator", "run `quorate status`"),
    ("defrag", "members defragment by themselves after `quorate compact`"),
    ("alarm ping cluster-health", "run `quorate health`"),
    ("unlock release", BREAK_LOCK),
    ("leader", "run `quorate status`, or for an election `quorate observe NAME`"),
    ("dump save", "run `quorate export PREFIX` or `quorate backup save FILE`"),
    ("agent server start run up", "run `quorate serve`, or `quorate cluster start`"),
    (
        "jepsen knossos porcupine elle nemesis chaos",
        "run `quorate torture` to test a cluster under faults, or `quorate check FILE` to check a history",
    ),
];

/// Commands, subcommands that are guessed for them, and the tip.
const SUBCOMMANDS: [(&str, &str, &str); 5] = [
    ("cluster", "up create init new", "run `quorate cluster start`"),
    ("cluster", "down", "run `quorate cluster stop`"),
    ("cluster", "destroy delete rm", "run `quorate cluster stop`, and then `quorate cluster clean`"),
    ("cluster", "partition", "run `quorate cluster isolate ID`"),
    ("cluster", "ps ls list", "run `quorate cluster status`"),
];

const BREAK_LOCK: &str = "find the holder with `quorate locks`, and run `quorate lease revoke LEASE`";

/// Commands, words that are guessed after them, and the tip.
const ARGUMENTS: [(&str, &str, &str); 19] = [
    ("get del watch", "-recurse --recurse --recursive -r", "use --prefix"),
    ("get del watch", "--from-key", "use --range-end ''"),
    ("get scan", "-keys --keys", "use --keys-only"),
    ("get", "--print-value-only", "`get KEY` prints only the value; --raw also omits the newline"),
    ("get", "--order", "use --sort-by and --desc"),
    ("get", "-detailed --detailed", "use -o table"),
    ("get scan bench", "--level --read-level --mode", "use --consistency LEVEL"),
    ("get scan", "--node --member --from", "to read from one member, use --route ID"),
    ("cluster playground torture", "--size --members --replicas -n", "use --nodes"),
    ("put del", "-cas --cas -modify-index", "use `quorate txn 'if mod(KEY) = REVISION; then …'`"),
    ("lock", "-n --nonblock -try --try", "use --wait 0s to try once, or --permits N for several holders"),
    ("lock", "-w -timeout", "use --wait"),
    ("lock elect", "release unlock break delete rm resign", BREAK_LOCK),
    (
        "lock",
        "status show info list ls inspect",
        "run `quorate lock inspect NAME`, with any options at the end",
    ),
    ("elect", "-l --listen", "run `quorate observe NAME`"),
    ("export locks", "--prefix", "give the prefix without this option"),
    (
        "history",
        "--time",
        "`history` lists the time of each change; for the keys at a time, run `quorate export --time`",
    ),
    ("undo", "--time", "`undo` takes revisions, and `quorate history` shows when each was written"),
    ("watch", "--rev", "use --from-revision"),
];

fn has(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known == word)
}

/// Returns the tip for a command that does not exist.
pub fn command(name: &str) -> Option<&'static str> {
    COMMANDS.iter().find(|(guesses, _)| has(guesses, name)).map(|(_, tip)| *tip)
}

/// Returns the tip for a subcommand that `command` does not have.
pub fn subcommand(command: &str, name: &str) -> Option<&'static str> {
    look_up(&SUBCOMMANDS, command, name)
}

/// Returns the tip for an argument of `command`.
pub fn argument(command: &str, typed: &str) -> Option<&'static str> {
    look_up(&ARGUMENTS, command, typed.split('=').next()?)
}

fn look_up(table: &[(&str, &str, &'static str)], command: &str, word: &str) -> Option<&'static str> {
    table
        .iter()
        .find(|(commands, guesses, _)| has(commands, command) && has(guesses, word))
        .map(|(.., tip)| *tip)
}
