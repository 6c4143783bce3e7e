variable "greeting" {
  description = "The text to print"
  type        = string
  default     = "Hello"
}
