#compdef orch
# Completion of orch for zsh, after compinit: source <(orch completion zsh)
_orch() {
    local -a candidates
    # The program is named as it was typed. Not eval, which would run what the line contains.
    local program=${(Q)words[1]}
    [[ $program == ('~'|'$HOME')/* ]] && program=$HOME/${program#*/}
    candidates=(${(f)"$("$program" __complete "${(@)words[2,CURRENT]}" 2>/dev/null)"})
    if ((${#candidates})); then
        compadd -a candidates
    else
        # In -config=FILE, the name begins after the =.
        compset -P 1 '-*='
        _files
    fi
}
if [[ ${funcstack[1]} == _orch ]]; then _orch "$@"; else compdef _orch orch; fi
