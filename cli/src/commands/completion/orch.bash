# Completion of orch for bash: source <(orch completion bash)
_orch() {
    # Not COMP_WORDS, which are also split at the = and : of -address=http://host.
    local line=${COMP_LINE:0:COMP_POINT} words
    read -ra words <<<"$line"
    [[ $line == *' ' ]] && words+=('')
    # The program is named as it was typed. Not eval, which would run what the line contains.
    local program=${1//\\/}
    [[ $program == '~/'* || $program == '$HOME/'* ]] && program=$HOME/${program#*/}
    mapfile -t COMPREPLY < <("$program" __complete "${words[@]:1}" 2>/dev/null)
}
complete -o default -F _orch orch
