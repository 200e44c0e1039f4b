# Prints "PASSED FAILED": the numbers of tests in logs of Rust's test harness, pytest and unittest.

/^test result: / {
    passed += $4
    failed += $6
}

# pytest: "1 failed, 20 passed, 3 deselected, 2 errors in 4.56s"
/^[0-9]+ [a-z]+.* in [0-9.]+s/ {
    for (field = 2; field <= NF; field++) {
        if ($field ~ /^passed/) passed += $(field - 1)
        if ($field ~ /^(failed|error)/) failed += $(field - 1)
    }
}

/^Ran [0-9]+ tests? in / {
    passed += $2
}

# unittest repeats this line for each failed subtest.
/^(FAIL|ERROR): (test|check)_/ && !seen[$3]++ {
    passed--
    failed++
}

END {
    print passed + 0, failed + 0
}
