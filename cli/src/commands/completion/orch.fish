# Completion of orch for fish: orch completion fish | source
function __orch_candidates
    set -l words (commandline -opc)
    set -l unfinished (commandline -ct)
    # The program is named as it was typed. Not eval, which would run what the line contains.
    set -l program $words[1]
    if set -l below_home (string replace -r -- '^(~|\$HOME)/' '' $program)
        set program $HOME/$below_home
    end
    command -q -- $program; or return
    $program __complete $words[2..] "$unfinished" 2>/dev/null
end
complete -c orch -n '__orch_candidates | string length -q' -f -a '(__orch_candidates)'
