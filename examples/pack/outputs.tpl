The job [[ var "job_name" . ]] says: [[ var "greeting" . ]]
