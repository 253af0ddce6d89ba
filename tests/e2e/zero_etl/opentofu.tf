# What test_opentofu.py applies: AWS's zero-ETL tutorial. AWS_ENDPOINT_URL points at Boreal.

terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

provider "aws" {
  skip_metadata_api_check = true
  max_retries             = 2

  endpoints {
    redshift           = var.endpoint
    redshiftserverless = var.endpoint
  }
}

variable "endpoint" {
  description = "The value of AWS_ENDPOINT_URL"
}

variable "stage" {
  default = "test"
}

variable "capacity" {
  default = 8
}

variable "filter" {
  default = "include: orders.*.*"
}

resource "aws_rds_cluster_parameter_group" "source" {
  name   = "zero-etl"
  family = "aurora-postgresql17"

  dynamic "parameter" {
    for_each = {
      "rds.logical_replication"             = 1
      "aurora.enhanced_logical_replication" = 1
      "aurora.logical_replication_backup"   = 0
      "aurora.logical_replication_globaldb" = 0
    }
    content {
      name         = parameter.key
      value        = parameter.value
      apply_method = "pending-reboot"
    }
  }
}

resource "aws_rds_cluster" "source" {
  cluster_identifier              = "tofu-source"
  engine                          = "aurora-postgresql"
  database_name                   = "orders"
  master_username                 = "dbadmin"
  manage_master_user_password     = true
  db_cluster_parameter_group_name = aws_rds_cluster_parameter_group.source.name
  enable_http_endpoint            = true
  skip_final_snapshot             = true
}

resource "aws_rds_cluster_instance" "source" {
  identifier         = "tofu-source-1"
  cluster_identifier = aws_rds_cluster.source.id
  engine             = aws_rds_cluster.source.engine
  instance_class     = "db.r6g.large"
}

resource "aws_redshiftserverless_namespace" "reports" {
  namespace_name      = "reports"
  db_name             = "reports"
  admin_username      = "admin"
  admin_user_password = "Unused-${var.stage}-1"
  tags                = { stage = var.stage }
}

resource "aws_redshiftserverless_workgroup" "reports" {
  workgroup_name = "reports"
  namespace_name = aws_redshiftserverless_namespace.reports.namespace_name
  base_capacity  = var.capacity
  tags           = { stage = var.stage }

  config_parameter {
    parameter_key   = "enable_case_sensitive_identifier"
    parameter_value = "true"
  }
}

resource "aws_redshift_resource_policy" "reports" {
  resource_arn = aws_redshiftserverless_namespace.reports.arn
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Principal = { Service = "redshift.amazonaws.com" }
      Action    = "redshift:AuthorizeInboundIntegration"
      Resource  = aws_redshiftserverless_namespace.reports.arn
      Condition = { StringEquals = { "aws:SourceArn" = aws_rds_cluster.source.arn } }
    }]
  })
}

resource "aws_rds_integration" "orders" {
  integration_name = "tofu-orders"
  source_arn       = aws_rds_cluster.source.arn
  target_arn       = aws_redshiftserverless_namespace.reports.arn
  data_filter      = var.filter
  tags             = { stage = var.stage }

  depends_on = [
    aws_rds_cluster_instance.source,
    aws_redshiftserverless_workgroup.reports,
    aws_redshift_resource_policy.reports,
  ]
}

output "integration" {
  value = aws_rds_integration.orders.arn
}
