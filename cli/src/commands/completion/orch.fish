# Completion of orch for fish: orch completion fish | source
function __orch_candidates
    set -l words (commandline -opc)
    set -l unfinished (commandline -ct)
    $words[1] __complete $words[2..] "$unfinished" 2>/dev/null
end
complete -c orch -n '__orch_candidates | string length -q' -f -a '(__orch_candidates)'
