"""`pykraft log survey` and `log recover`: rebuild a controller quorum that has lost its majority.

A recovery has four stages, designed so that no message is lost even if the wrong partition leader is chosen:

1. Survey. `arguments` tells what each input is. `data_directories` reads each disk into the data types of `survey`.
   `survey_file` stores this data for transfer between hosts.
2. Decide. `decision` chooses the metadata log and the new voter. `repairs` makes a `plan` from the surveys, without IO.
   For each partition, `leaders` chooses a copy, and `placement` decides which others are kept and what is backed up.
3. Check. `check` verifies the plan against the surveys, and uses no code of stage 2.
4. Write. `new_log` writes the directory, `commands` turns the plan into shell commands, and `instructions` explains it
   to the operator.

To see that no message is lost, read `survey`, `check` and `commands`.
"""
