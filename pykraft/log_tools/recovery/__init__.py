"""`pykraft log survey` and `log recover`: a new quorum from what is left of one that has lost its majority.

A recovery has four stages, so that a wrong choice of a leader costs no message:

1. Survey. `data_directories` reads each disk into the values of `survey`, which `survey_file` carries between hosts.
2. Decide. `repairs` makes a `plan` from these values, without IO. For each partition, `leaders` chooses a copy, and
   `placement` says which other copies stay and what is saved.
3. Check. `check` verifies the plan against the surveys, and uses no code of stage 2.
4. Write. `new_log` writes the directory, `commands` turns the plan into shell commands, and `instructions` into words.

To see that no message is lost, read `survey`, `check` and `commands`.
"""
