#!/bin/sh
# Checks the license of every dependency against deny.toml, for machines without cargo-deny.
# Supports OR, AND and one level of parentheses.
set -eu
root=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd -P)
cd "$root"
cargo tree --locked --workspace --all-features --edges normal,build --prefix none --format '{p}	{l}' | sort -u |
    awk -F '\t' '
        function known(name) { gsub(/^[ (]+|[ )]+$/, "", name); return name in allowed }
        function one_of(text,   words, n, i) {
            n = split(text, words, / OR |\//)
            for (i = 1; i <= n; i++) if (known(words[i])) return 1
            return 0
        }
        function permitted(text,   parts, n, i) {
            # AND binds more tightly than OR, so without parentheses any one alternative is enough.
            if (text !~ /\(/ && text ~ / OR /) {
                n = split(text, parts, / OR /)
                for (i = 1; i <= n; i++) if (permitted(parts[i])) return 1
                return 0
            }
            n = split(text, parts, / AND /)
            for (i = 1; i <= n; i++) if (!one_of(parts[i])) return 0
            return 1
        }
        FNR == NR {
            if (/^allow = \[/) listing = 1
            line = $0
            while (listing && match(line, /"[^"]*"/)) {
                allowed[substr(line, RSTART + 1, RLENGTH - 2)] = 1
                line = substr(line, RSTART + RLENGTH)
            }
            if (/\]/) listing = 0
            next
        }
        NF > 0 {
            sub(/ \(\*\)$/, "", $2)
            seen++
            if ($2 == "" || !permitted($2)) { print $1 ": " ($2 == "" ? "no license declared" : $2); bad++ }
        }
        END {
            if (!seen) { print "cargo tree listed no crates"; exit 1 }
            print seen " crates, " bad + 0 " with a license that deny.toml does not allow"
            exit bad > 0
        }
    ' scripts/deny.toml -
