variable "job_name" {
  description = "Name of the job"
  type        = string
  default     = "hello"
}

variable "count" {
  description = "Number of instances"
  type        = number
  default     = 1
}

variable "greeting" {
  description = "Text of the page"
  type        = string
  default     = "Hello from a pack"
}

variable "environment" {
  description = "Further variables for the task"
  type        = map(string)
  default     = {}
}
