//! Walks a whole syntax tree, and tells the names of WITH queries from those of tables.
//!
//! The walker of `pg_query` leaves out many kinds of nodes, and a table that is missed would be read on one shard only.

use pg_query::protobuf::{RangeVar, WithClause};
use pg_query::{Node, NodeEnum, NodeRef};

#[derive(Clone, Copy)]
pub(crate) enum Part<'a> {
    /// Any node. A `RangeVar` is a relation: one that is read, or the subject of a statement.
    Node(NodeRef<'a>),
    /// Comes before the node of a relation that is an item of FROM or of another list.
    Listed(&'a RangeVar),
    /// A name that means a WITH query.
    QueryUse(&'a RangeVar),
}

/// Visits each node before the nodes inside of it.
pub(crate) fn walk<'a>(statement: &'a NodeEnum, mut visit: impl FnMut(Part<'a>)) {
    let mut visit = |part| {
        visit(part);
        true
    };
    Walker { visit: &mut visit, scope: Vec::new() }.node(statement.to_ref());
}

/// Like [`walk`], but skips what is inside of a node for which `enter` returns false.
pub(crate) fn descend<'a>(node: NodeRef<'a>, mut enter: impl FnMut(NodeRef<'a>) -> bool) {
    Walker {
        visit: &mut |part| if let Part::Node(node) = part { enter(node) } else { true },
        scope: Vec::new(),
    }
    .node(node);
}

struct Walker<'a, 'v> {
    visit: &'v mut dyn FnMut(Part<'a>) -> bool,
    /// The WITH queries that are visible.
    scope: Vec<&'a str>,
}

impl<'a> Walker<'a, '_> {
    fn node(&mut self, node: NodeRef<'a>) {
        // Each column of `SET (a, b) = …` has a copy of the source.
        if !(self.visit)(Part::Node(node)) || matches!(node, NodeRef::MultiAssignRef(it) if it.colno > 1) {
            return;
        }
        if let NodeRef::WithClause(clause) = node {
            return self.with(clause);
        }
        let outer = self.scope.len();
        self.fields(node);
        self.scope.truncate(outer);
    }

    /// A WITH query sees those before it, or all of them after RECURSIVE. The rest of the statement sees all.
    fn with(&mut self, clause: &'a WithClause) {
        let name = |query: &'a Node| match &query.node {
            Some(NodeEnum::CommonTableExpr(query)) => Some(&query.ctename[..]),
            _ => None,
        };
        if clause.recursive {
            self.scope.extend(clause.ctes.iter().filter_map(name));
        }
        for query in &clause.ctes {
            query.walk(self);
            self.scope.extend(name(query));
        }
    }
}

trait Walk {
    fn walk<'a>(&'a self, walker: &mut Walker<'a, '_>);
}

impl<T: Walk> Walk for Vec<T> {
    fn walk<'a>(&'a self, walker: &mut Walker<'a, '_>) {
        for item in self {
            item.walk(walker);
        }
    }
}

impl<T: Walk> Walk for Option<T> {
    fn walk<'a>(&'a self, walker: &mut Walker<'a, '_>) {
        if let Some(item) = self {
            item.walk(walker);
        }
    }
}

impl<T: Walk> Walk for Box<T> {
    fn walk<'a>(&'a self, walker: &mut Walker<'a, '_>) {
        T::walk(self, walker);
    }
}

impl Walk for Node {
    fn walk<'a>(&'a self, walker: &mut Walker<'a, '_>) {
        let Some(node) = &self.node else { return };
        // The target of a change is not wrapped in a `Node`, and never means a WITH query.
        if let NodeEnum::RangeVar(table) = node {
            if table.schemaname.is_empty() && walker.scope.contains(&&table.relname[..]) {
                (walker.visit)(Part::QueryUse(table));
                return;
            }
            (walker.visit)(Part::Listed(table));
        }
        walker.node(node.to_ref());
    }
}

/// The type of each kind of node, under the name of the kind.
mod types {
    pub(crate) use pg_query::protobuf::{
        AlterTsConfigurationStmt as AlterTsconfigurationStmt, AlterTsDictionaryStmt as AlterTsdictionaryStmt,
        AtAlterConstraint as AtalterConstraint, CreatePLangStmt as CreatePlangStmt,
        CteCycleClause as CtecycleClause, CteSearchClause as CtesearchClause, PlAssignStmt as PlassignStmt,
        RtePermissionInfo as RtepermissionInfo, SqlValueFunction as SqlvalueFunction, *,
    };
}

/// Takes each kind of node with its fields that hold nodes. It does not compile if a kind is missing.
macro_rules! kinds {
    ($($kind:ident($($field:ident)*))*) => {
        $(impl Walk for types::$kind {
            fn walk<'a>(&'a self, walker: &mut Walker<'a, '_>) {
                walker.node(NodeRef::$kind(self));
            }
        })*

        impl<'a> Walker<'a, '_> {
            fn fields(&mut self, node: NodeRef<'a>) {
                match node {
                    $(NodeRef::$kind(types::$kind { $($field,)* .. }) => { $($field.walk(self);)* })*
                }
            }
        }
    };
}

// `with_clause` is first, because the other fields see its names. FOR UPDATE OF names items of FROM, not relations.
kinds! {
    AArrayExpr(elements) AConst() AExpr(name lexpr rexpr) AIndices(lidx uidx) AIndirection(arg indirection) AStar()
    AccessPriv(cols) Aggref(aggargtypes aggdirectargs args aggorder aggdistinct aggfilter) Alias(colnames)
    AlterCollationStmt(collname) AlterDatabaseRefreshCollStmt() AlterDatabaseSetStmt(setstmt) AlterDatabaseStmt(options)
    AlterDefaultPrivilegesStmt(options action) AlterDomainStmt(type_name def) AlterEnumStmt(type_name)
    AlterEventTrigStmt() AlterExtensionContentsStmt(object) AlterExtensionStmt(options)
    AlterFdwStmt(func_options options) AlterForeignServerStmt(options) AlterFunctionStmt(func actions)
    AlterObjectDependsStmt(relation object extname) AlterObjectSchemaStmt(relation object)
    AlterOpFamilyStmt(opfamilyname items) AlterOperatorStmt(opername options) AlterOwnerStmt(relation object newowner)
    AlterPolicyStmt(table roles qual with_check) AlterPublicationStmt(options pubobjects) AlterRoleSetStmt(role setstmt)
    AlterRoleStmt(role options) AlterSeqStmt(sequence options) AlterStatsStmt(defnames stxstattarget)
    AlterSubscriptionStmt(publication options) AlterSystemStmt(setstmt) AlterTableCmd(newowner def)
    AlterTableMoveAllStmt(roles) AlterTableSpaceOptionsStmt(options) AlterTableStmt(relation cmds)
    AlterTsconfigurationStmt(cfgname tokentype dicts) AlterTsdictionaryStmt(dictname options)
    AlterTypeStmt(type_name options) AlterUserMappingStmt(user options) AlternativeSubPlan(subplans)
    ArrayCoerceExpr(arg elemexpr) ArrayExpr(elements) AtalterConstraint() BitString() BoolExpr(args) Boolean()
    BooleanTest(arg) CallContext() CallStmt(funccall funcexpr outargs) CaseExpr(arg args defresult) CaseTestExpr()
    CaseWhen(expr result) CheckPointStmt() ClosePortalStmt() ClusterStmt(relation params) CoalesceExpr(args)
    CoerceToDomain(arg) CoerceToDomainValue() CoerceViaIo(arg) CollateClause(arg collname) CollateExpr(arg)
    ColumnDef(type_name raw_default cooked_default identity_sequence coll_clause constraints fdwoptions)
    ColumnRef(fields) CommentStmt(object) CommonTableExpr(aliascolnames ctequery search_clause cycle_clause ctecolnames
    ctecoltypes ctecoltypmods ctecolcollations) CompositeTypeStmt(typevar coldeflist) Constraint(raw_expr keys including
    exclusions options where_clause pktable fk_attrs pk_attrs fk_del_set_cols old_conpfeqop)
    ConstraintsSetStmt(constraints) ConvertRowtypeExpr(arg) CopyStmt(relation query attlist options where_clause)
    CreateAmStmt(handler_name) CreateCastStmt(sourcetype targettype func)
    CreateConversionStmt(conversion_name func_name) CreateDomainStmt(domainname type_name coll_clause constraints)
    CreateEnumStmt(type_name vals) CreateEventTrigStmt(whenclause funcname) CreateExtensionStmt(options)
    CreateFdwStmt(func_options options) CreateForeignServerStmt(options) CreateForeignTableStmt(base_stmt options)
    CreateFunctionStmt(funcname parameters return_type options sql_body)
    CreateOpClassItem(name order_family class_args storedtype)
    CreateOpClassStmt(opclassname opfamilyname datatype items) CreateOpFamilyStmt(opfamilyname)
    CreatePlangStmt(plhandler plinline plvalidator) CreatePolicyStmt(table roles qual with_check)
    CreatePublicationStmt(options pubobjects) CreateRangeStmt(type_name params) CreateRoleStmt(options)
    CreateSchemaStmt(authrole schema_elts) CreateSeqStmt(sequence options)
    CreateStatsStmt(defnames stat_types exprs relations) CreateStmt(relation table_elts inh_relations partbound partspec
    of_typename constraints nnconstraints options) CreateSubscriptionStmt(publication options)
    CreateTableAsStmt(query into) CreateTableSpaceStmt(owner options) CreateTransformStmt(type_name fromsql tosql)
    CreateTrigStmt(relation funcname args columns when_clause transition_rels constrrel)
    CreateUserMappingStmt(user options) CreatedbStmt(options)
    CtecycleClause(cycle_col_list cycle_mark_value cycle_mark_default) CtesearchClause(search_col_list) CurrentOfExpr()
    DeallocateStmt() DeclareCursorStmt(query) DefElem(arg) DefineStmt(defnames args definition)
    DeleteStmt(with_clause relation using_clause where_clause returning_clause) DiscardStmt() DistinctExpr(args)
    DoStmt(args) DropOwnedStmt(roles) DropRoleStmt(roles) DropStmt(objects) DropSubscriptionStmt() DropTableSpaceStmt()
    DropUserMappingStmt(user) DropdbStmt(options) ExecuteStmt(params) ExplainStmt(query options) FetchStmt()
    FieldSelect(arg) FieldStore(arg newvals fieldnums) Float() FromExpr(fromlist quals)
    FuncCall(funcname args agg_order agg_filter over) FuncExpr(args) FunctionParameter(arg_type defexpr)
    GrantRoleStmt(granted_roles grantee_roles opt grantor) GrantStmt(objects privileges grantees grantor)
    GroupingFunc(args refs) GroupingSet(content) ImportForeignSchemaStmt(table_list options)
    IndexElem(expr collation opclass opclassopts)
    IndexStmt(relation index_params index_including_params options where_clause exclude_op_names)
    InferClause(index_elems where_clause) InferenceElem(expr) InlineCodeBlock()
    InsertStmt(with_clause relation cols select_stmt on_conflict_clause returning_clause) IntList(items) Integer()
    IntoClause(rel col_names options view_query) JoinExpr(larg rarg using_clause join_using_alias quals alias)
    JsonAggConstructor(output agg_filter agg_order over) JsonArgument(val) JsonArrayAgg(constructor arg)
    JsonArrayConstructor(exprs output) JsonArrayQueryConstructor(query output format) JsonBehavior(expr)
    JsonConstructorExpr(args func coercion returning)
    JsonExpr(formatted_expr format path_spec returning passing_names passing_values on_empty on_error) JsonFormat()
    JsonFuncExpr(context_item pathspec passing output on_empty on_error) JsonIsPredicate(expr format)
    JsonKeyValue(key value) JsonObjectAgg(constructor arg) JsonObjectConstructor(exprs output)
    JsonOutput(type_name returning) JsonParseExpr(expr output) JsonReturning(format) JsonScalarExpr(expr output)
    JsonSerializeExpr(expr output) JsonTable(context_item pathspec passing columns on_error alias)
    JsonTableColumn(type_name pathspec format columns on_empty on_error) JsonTablePath()
    JsonTablePathScan(plan path child) JsonTablePathSpec(string) JsonTableSiblingJoin(plan lplan rplan)
    JsonValueExpr(raw_expr formatted_expr format) List(items) ListenStmt() LoadStmt() LockStmt(relations)
    LockingClause() MergeAction(qual target_list update_colnos)
    MergeStmt(with_clause relation source_relation join_condition merge_when_clauses returning_clause)
    MergeSupportFunc() MergeWhenClause(condition target_list values) MinMaxExpr(args) MultiAssignRef(source)
    NamedArgExpr(arg) NextValueExpr() NotifyStmt() NullIfExpr(args) NullTest(arg)
    ObjectWithArgs(objname objargs objfuncargs) OidList(items) OnConflictClause(infer target_list where_clause)
    OnConflictExpr(arbiter_elems arbiter_where on_conflict_set on_conflict_where excl_rel_tlist) OpExpr(args) Param()
    ParamRef() PartitionBoundSpec(listdatums lowerdatums upperdatums) PartitionCmd(name bound)
    PartitionElem(expr collation opclass) PartitionRangeDatum(value) PartitionSpec(part_params)
    PlassignStmt(indirection val) PrepareStmt(argtypes query) PublicationObjSpec(pubtable)
    PublicationTable(relation where_clause columns) Query(utility_stmt cte_list rtable rteperminfos jointree
    merge_action_list merge_join_condition target_list on_conflict returning_list group_clause grouping_sets having_qual
    window_clause distinct_clause sort_clause limit_offset limit_count row_marks set_operations constraint_deps
    with_check_options) RangeFunction(functions alias coldeflist) RangeSubselect(subquery alias)
    RangeTableFunc(docexpr rowexpr namespaces columns alias) RangeTableFuncCol(type_name colexpr coldefexpr)
    RangeTableSample(relation method args repeatable) RangeTblEntry(alias eref tablesample subquery joinaliasvars
    joinleftcols joinrightcols join_using_alias functions tablefunc values_lists coltypes coltypmods colcollations
    groupexprs security_quals) RangeTblFunction(funcexpr funccolnames funccoltypes funccoltypmods funccolcollations)
    RangeTblRef() RangeVar(alias) RawStmt(stmt) ReassignOwnedStmt(roles newrole) RefreshMatViewStmt(relation)
    ReindexStmt(relation params) RelabelType(arg) RenameStmt(relation object) ReplicaIdentityStmt()
    ResTarget(indirection val) ReturnStmt(returnval) ReturningClause(options exprs) ReturningExpr(retexpr)
    ReturningOption() RoleSpec() RowCompareExpr(opnos opfamilies inputcollids largs rargs) RowExpr(args colnames)
    RowMarkClause() RtepermissionInfo() RuleStmt(relation where_clause actions) ScalarArrayOpExpr(args)
    SecLabelStmt(object) SelectStmt(with_clause distinct_clause into_clause target_list from_clause where_clause
    group_clause having_clause window_clause values_lists sort_clause limit_offset limit_count locking_clause larg rarg)
    SetOperationStmt(larg rarg col_types col_typmods col_collations group_clauses) SetToDefault() SortBy(node use_op)
    SortGroupClause() SqlvalueFunction() StatsElem(expr) String() SubLink(testexpr oper_name subselect)
    SubPlan(testexpr param_ids set_param par_param args)
    SubscriptingRef(refupperindexpr reflowerindexpr refexpr refassgnexpr) TableFunc(ns_uris ns_names docexpr rowexpr
    colnames coltypes coltypmods colcollations colexprs coldefexprs colvalexprs passingvalexprs plan)
    TableLikeClause(relation) TableSampleClause(args repeatable) TargetEntry(expr) TransactionStmt(options)
    TriggerTransition() TruncateStmt(relations) TypeCast(arg type_name) TypeName(names typmods array_bounds)
    UnlistenStmt() UpdateStmt(with_clause relation target_list where_clause from_clause returning_clause)
    VacuumRelation(relation va_cols) VacuumStmt(options rels) Var() VariableSetStmt(args) VariableShowStmt()
    ViewStmt(view aliases query options) WindowClause(partition_clause order_clause start_offset end_offset)
    WindowDef(partition_clause order_clause start_offset end_offset) WindowFunc(args aggfilter run_condition)
    WindowFuncRunCondition(arg) WithCheckOption(qual) WithClause() XmlExpr(named_args arg_names args)
    XmlSerialize(expr type_name)
}
